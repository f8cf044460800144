package loop

import (
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
)

// wakesPerSuccess is how many keys a successful retry wakes. So the calls double while they succeed, and a backend that
// throttles refuses at most that many additional calls for each one that it serves.
const wakesPerSuccess = 2

// wakesPerReconnect is how many keys of each class and cause are woken when the driver is back. Waking all of them would
// multiply the load on a driver that keeps restarting, and a single one might fail for a reason of its own.
const wakesPerReconnect = 8

// cause is how a call has failed. Keys of a class that have the same cause are likely to recover together.
type cause struct {
	code codes.Code
	// connectionLost tells a call that ended with the connection from one to which the driver responded with that code.
	connectionLost bool
}

func causeOf(err error) cause {
	code := outcome.Code(err)
	known, classified := errors.AsType[*outcome.Error](err)
	cutOff := classified && known.CutOff
	return cause{code: code, connectionLost: cutOff && code != codes.DeadlineExceeded}
}

// retries remembers the keys that have failed, and decides when they are tried again: after their backoff, or earlier
// when another key shows that the cause has gone. Its methods may be called concurrently.
type retries[K comparable] struct {
	mu       sync.Mutex
	keys     map[K]*failure[K]
	backends map[string]*backend[K] // by class, while the last call of one of its keys has failed
	// connection counts how often the driver has reconnected.
	connection int
}

// failure is the state of a key from its first failure until it is done.
type failure[K comparable] struct {
	requeues int
	mean     float64 // see growth.grow
	// The current delay ends at due. A wake-up does not end it before earliest.
	earliest, due time.Time
	phase         phase
	// early is set if the key was woken for its last pass.
	early bool

	// backend, cause and connection describe the last call. backend is nil unless that has failed.
	backend    *backend[K]
	cause      cause
	connection int
	// wokenAfterReconnect is set if the key has been woken since that call, and the driver had reconnected by then.
	wokenAfterReconnect bool
	// probes is the count of the backend at that call.
	probes int
	probe  probeState
}

type phase int

const (
	active   phase = iota // the key cannot be woken
	sleeping              // it is in backend.sleepers
	woken                 // its next pass is an additional one within its delay
)

// backend is what the calls of a class have shown.
type backend[K comparable] struct {
	class    string
	failures int // that refer to it
	// stalled is true from a call that ran into its deadline until one succeeds. Other errors do not end it: many
	// drivers answer Aborted at once while an earlier call hangs.
	stalled  bool
	sleepers map[cause]*fifo[K]
	// wantsProbe is true from a new failure until the next probe, and probes counts those.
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
	f.early = f.phase == woken
	f.activate(key)
	return f.early
}

func (r *retries[K]) callFailed(key K, class string, why cause) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.backends[class]
	if b == nil {
		b = &backend[K]{class: class, sleepers: map[cause]*fifo[K]{}, wantsProbe: map[cause]bool{}}
		r.backends[class] = b
	}
	b.failures++ // before forgetCall, which drops a backend without failures
	b.stalled = b.stalled || why.code == codes.DeadlineExceeded
	f := r.failureOf(key)
	r.forgetCall(key, f)
	f.backend = b
	f.cause = why
	f.connection = r.connection
	f.probes = b.probes
}

// callSucceeded returns the keys to wake: some of those that have failed like this one.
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
			if !why.connectionLost { // Otherwise the call may have crashed the driver, and could do so again.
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

// passOn returns a key to wake in place of one that was woken and made no call, for instance because it was deleted.
func (r *retries[K]) passOn(key K) []wakeUp[K] {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f := r.keys[key]; f != nil {
		return r.wakeLike(f, 1)
	}
	return nil
}

// backOff returns the delay after a failed pass. A key that was woken in vain waits for the rest of its delay, and is
// not woken again meanwhile.
func (r *retries[K]) backOff(key K, g growth) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.failureOf(key)
	f.requeues++
	now := time.Now()
	if f.early && f.due.After(now) {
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
		if hasReconnected && !f.cause.connectionLost { // The shortest delay was meant for a process that is gone.
			f.wokenAfterReconnect = true
			f.earliest = now
		}
		if f.due.After(now) { // Otherwise the key is already in the queue, and would be processed twice.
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

func (f *failure[K]) activate(key K) {
	if f.phase == sleeping {
		f.peers().remove(key)
	}
	f.phase = active
}
