package loop

import (
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
)

// wakesPerSuccess is how many keys a successful retry wakes. To wake a key is to retry it before
// its backoff ends. The calls thus double for as long as they succeed, and a storage backend that
// throttles has to refuse at most this many additional calls for each one that it serves.
const wakesPerSuccess = 2

// wakesPerReconnect is how many keys of each class and cause are woken when the driver reconnects.
// Waking all of them would multiply the load on a driver that keeps restarting, and a single key
// might fail for a reason of its own.
const wakesPerReconnect = 8

// cause describes how a call to the driver failed. The keys of a StorageClass that have the same
// cause are likely to recover together.
type cause struct {
	code codes.Code
	// connectionLost distinguishes a call that ended because the connection was lost from a call to
	// which the driver responded with the same code.
	connectionLost bool
}

func causeOf(err error) cause {
	code := outcome.Code(err)
	known, classified := errors.AsType[*outcome.Error](err)
	cutOff := classified && known.CutOff
	return cause{code: code, connectionLost: cutOff && code != codes.DeadlineExceeded}
}

// retries remembers the keys that have failed, and decides when they are retried: after their
// backoff, or earlier if another key shows that the cause is gone. It is safe for concurrent use.
type retries[K comparable] struct {
	mu   sync.Mutex
	keys map[K]*failure[K]
	// backends has an entry for each class that has a key whose last call failed.
	backends map[string]*backend[K]
	// connection counts how often the driver has reconnected.
	connection int
}

// failure is the state of a key from its first failure until it is done.
type failure[K comparable] struct {
	requeues int
	// mean is the mean of the current delay, as a multiple of the shortest delay.
	mean float64
	// earliest is the earliest time at which the key is retried if it is woken.
	earliest time.Time
	// due is when the current delay ends.
	due   time.Time
	phase phase
	// wasWoken reports whether the key was woken for its latest pass, which is one call of Process.
	wasWoken bool

	// backend, cause and connection describe the key's last call. backend is nil unless it failed.
	backend    *backend[K]
	cause      cause
	connection int
	// wokenAfterReconnect reports whether the key has been woken since that call, and the driver
	// had reconnected by then.
	wokenAfterReconnect bool
	// probesAtCall is the value of backend.probes at the time of that call.
	probesAtCall int
	// probe says whether the key may be woken to test for a recovery. See probes.go.
	probe probeState
}

// phase says whether a failing key can be woken.
type phase int

const (
	// active means that the key can't be woken.
	active phase = iota
	// sleeping means that the key is in backend.sleepers, where it waits for its delay to end.
	sleeping
	// woken means that the key's next pass is an additional one within its delay.
	woken
)

// backend is what the calls for one StorageClass have shown about its storage system.
type backend[K comparable] struct {
	class string
	// failures counts the keys that refer to this backend.
	failures int
	// stalled is true from when a call times out until a call succeeds. Other errors don't reset
	// it, because many drivers immediately return Aborted while an earlier call hangs.
	stalled bool
	// sleepers holds the keys that can be woken, by the cause of their failure.
	sleepers map[cause]*fifo[K]
	// wantsProbe is true for a cause from a new failure until the next probe.
	wantsProbe map[cause]bool
	probes     int
}

// wakeUp is a key to queue, and when.
type wakeUp[K comparable] struct {
	key K
	at  time.Time
}

func newRetries[K comparable]() *retries[K] {
	return &retries[K]{keys: map[K]*failure[K]{}, backends: map[string]*backend[K]{}}
}

func (r *retries[K]) hasFailed(key K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys[key] != nil
}

func (r *retries[K]) stalled(class string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.backends[class]
	return b != nil && b.stalled
}

// begin notes that a pass of the key begins, and reports whether the key was woken for it.
func (r *retries[K]) begin(key K) (wasWoken bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.keys[key]
	if f == nil {
		return false
	}
	f.wasWoken = f.phase == woken
	f.activate(key)
	return f.wasWoken
}

func (r *retries[K]) callFailed(key K, class string, why cause) {
	r.mu.Lock()
	defer r.mu.Unlock()

	b := r.backends[class]
	if b == nil {
		b = &backend[K]{class: class, sleepers: map[cause]*fifo[K]{}, wantsProbe: map[cause]bool{}}
		r.backends[class] = b
	}
	// This must precede forgetCall, which drops a backend that has no failures.
	b.failures++
	b.stalled = b.stalled || why.code == codes.DeadlineExceeded

	f := r.failureOf(key)
	r.forgetCall(key, f)
	f.backend = b
	f.cause = why
	f.connection = r.connection
	f.probesAtCall = b.probes
}

// callSucceeded returns the keys to wake after a successful call. If the key's previous call had
// failed, those are some of the keys that failed in the same way.
func (r *retries[K]) callSucceeded(key K, class string) []wakeUp[K] {
	r.mu.Lock()
	defer r.mu.Unlock()
	if b := r.backends[class]; b != nil {
		b.stalled = false
	}
	f := r.keys[key]
	if f == nil {
		return nil
	}
	defer r.forgetCall(key, f)
	return r.wakeLike(f, wakesPerSuccess)
}

// reconnected returns the keys to wake now that the driver is back.
func (r *retries[K]) reconnected() (wakeUps []wakeUp[K]) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.connection++
	for _, b := range r.backends {
		for why, sleepers := range b.sleepers {
			// A call that lost the connection may have crashed the driver, and could do so again.
			if !why.connectionLost {
				wakeUps = append(wakeUps, r.wakeFirst(sleepers, wakesPerReconnect)...)
			}
		}
	}
	return wakeUps
}

func (r *retries[K]) wokenAfterReconnect(key K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.keys[key]
	return f != nil && f.wokenAfterReconnect
}

// passOn returns a key to wake in place of a key that was woken but made no call, for example
// because its object was deleted.
func (r *retries[K]) passOn(key K) []wakeUp[K] {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f := r.keys[key]; f != nil {
		return r.wakeLike(f, 1)
	}
	return nil
}

// backOff returns the delay after a failed pass. A key that was woken and failed again waits for
// the rest of its delay, and isn't woken again during that time.
func (r *retries[K]) backOff(key K, g growth) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()

	f := r.failureOf(key)
	f.requeues++
	now := time.Now()
	if f.wasWoken && f.due.After(now) {
		return max(f.due.Sub(now), min(g.start, g.limit))
	}

	f.mean = g.grow(f.mean)
	delay := g.delay(f.mean)
	f.earliest = now.Add(min(g.start, delay))
	f.due = now.Add(delay)
	if f.backend != nil {
		f.phase = sleeping
		f.peers().push(key)
	}
	return delay
}

func (r *retries[K]) requeues(key K) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f := r.keys[key]; f != nil {
		return f.requeues
	}
	return 0
}

func (r *retries[K]) forget(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f := r.keys[key]; f != nil {
		r.forgetCall(key, f)
		delete(r.keys, key)
	}
}

// The callers of the following methods hold mu.

func (r *retries[K]) failureOf(key K) *failure[K] {
	if r.keys[key] == nil {
		r.keys[key] = &failure[K]{}
	}
	return r.keys[key]
}

// forgetCall forgets the key's last failed call, but keeps its backoff.
func (r *retries[K]) forgetCall(key K, f *failure[K]) {
	if f.backend == nil {
		return
	}
	f.activate(key)
	f.backend.failures--
	if f.backend.failures == 0 {
		delete(r.backends, f.backend.class)
	}
	f.backend = nil
	f.wokenAfterReconnect = false
}

// wakeLike wakes up to count keys whose calls failed in the same way as that of f.
func (r *retries[K]) wakeLike(f *failure[K], count int) []wakeUp[K] {
	if f.backend == nil {
		return nil
	}
	return r.wakeFirst(f.peers(), count)
}

// wakeFirst wakes up to count of the sleepers, and returns those that have to be queued.
func (r *retries[K]) wakeFirst(sleepers *fifo[K], count int) (wakeUps []wakeUp[K]) {
	now := time.Now()
	for range count {
		key, ok := sleepers.pop()
		if !ok {
			break
		}

		f := r.keys[key]
		f.phase = woken
		hasReconnected := f.connection != r.connection
		if hasReconnected && !f.cause.connectionLost {
			f.wokenAfterReconnect = true
			f.earliest = now // The minimum delay was meant for a driver process that is gone.
		}
		// If its delay has ended, the key is already in the queue, and would be processed twice.
		if f.due.After(now) {
			wakeUps = append(wakeUps, wakeUp[K]{key, f.earliest})
		}
	}
	return wakeUps
}

// peers returns the sleeping keys with the same class and cause.
func (f *failure[K]) peers() *fifo[K] {
	if f.backend.sleepers[f.cause] == nil {
		f.backend.sleepers[f.cause] = &fifo[K]{}
	}
	return f.backend.sleepers[f.cause]
}

// activate removes the key from the sleepers, so that it can't be woken.
func (f *failure[K]) activate(key K) {
	if f.phase == sleeping {
		f.peers().remove(key)
	}
	f.phase = active
}
