package loop

import (
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

// wakesPerSuccess is how many failing keys of the workqueue are woken when a retry succeeds. To
// wake a key is to retry it before its backoff ends. The number of calls doubles for as long as
// they succeed. If a storage system throttles calls, it has to refuse at most this many additional
// calls for each call that it serves.
const wakesPerSuccess = 2

// wakesPerReconnect is how many keys of each class and cause are woken when the driver reconnects.
// Waking all keys would multiply the load on a driver that keeps restarting. Waking only one key
// would prove little, because that key might fail for a reason of its own.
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
	callErr, isCallErr := errors.AsType[*outcome.Error](err)
	cutOff := isCallErr && callErr.CutOff
	return cause{code: code, connectionLost: cutOff && code != codes.DeadlineExceeded}
}

// retries remembers the keys that have failed, and decides when they are retried: after their
// backoff, or earlier if another key shows that the cause is gone. It is safe for concurrent use.
type retries[K comparable] struct {
	// mu guards the other fields, and all the states in the two maps.
	mu   sync.Mutex
	keys map[K]*keyState[K]
	// storages has an entry for each StorageClass with a key whose last call failed.
	storages map[string]*storageState[K]
	// reconnects counts how often the driver has reconnected.
	reconnects int
}

// keyState is what is known about a key from its first failure until it is done.
type keyState[K comparable] struct {
	requeues int
	// mean is the current backoff delay before jitter, as a multiple of the shortest delay.
	mean float64
	// earliestRetry is how soon the key may be retried if it is woken.
	earliestRetry time.Time
	// backoffEnd is when the key is retried if it is not woken.
	backoffEnd time.Time
	phase      phase
	// wasWoken reports whether the key was woken for its latest pass, which is one call of Process.
	wasWoken bool

	// storage, cause and reconnects describe the key's last call to the driver. storage is nil
	// unless that call failed.
	storage    *storageState[K]
	cause      cause
	reconnects int
	// wokenAfterReconnect reports whether the driver has reconnected since that call, and the key
	// was then woken.
	wokenAfterReconnect bool
	// probeCountAtCall is the value of storage.probeCount at the time of that call.
	probeCountAtCall int
	// probe says whether the key may be woken to test if the storage has recovered. See probes.go.
	probe probeState
}

// phase says whether a failing key can be woken.
type phase int

const (
	// phaseActive means that the key can't be woken.
	phaseActive phase = iota
	// phaseSleeping means that the key waits in storageState.sleeping for its backoff to end.
	phaseSleeping
	// phaseWoken means that the key gets an additional pass before its backoff ends.
	phaseWoken
)

// storageState is what the calls for one StorageClass have shown about its storage system.
type storageState[K comparable] struct {
	class string
	// failingKeys counts the keys of the class whose last call failed.
	failingKeys int
	// isStalled is true from when a call times out until a call succeeds. Other errors don't reset
	// it, because many drivers immediately return Aborted while an earlier call hangs.
	isStalled bool
	// sleeping holds the keys that can be woken, by the cause of their failure.
	sleeping map[cause]*fifo[K]
	// wantsProbe says for each cause whether to wake a key as a probe. offerProbe sets an entry to
	// true, and chooseProbes resets the entry when it has chosen a key.
	wantsProbe map[cause]bool
	probeCount int
}

// wakeUp is a key to queue, and when.
type wakeUp[K comparable] struct {
	key K
	at  time.Time
}

func newRetries[K comparable]() *retries[K] {
	return &retries[K]{keys: map[K]*keyState[K]{}, storages: map[string]*storageState[K]{}}
}

func (r *retries[K]) hasFailed(key K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys[key] != nil
}

func (r *retries[K]) isStalled(class string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	storage := r.storages[class]
	return storage != nil && storage.isStalled
}

// begin notes that a pass of the key begins, and reports whether the key was woken for it.
func (r *retries[K]) begin(key K) (wasWoken bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	state := r.keys[key]
	if state == nil {
		return false
	}
	state.wasWoken = state.phase == phaseWoken
	state.stopSleeping(key)
	return state.wasWoken
}

// callFailed remembers how the key's call to the driver has failed.
func (r *retries[K]) callFailed(key K, class string, failedWith cause) {
	r.mu.Lock()
	defer r.mu.Unlock()

	storage := r.storages[class]
	if storage == nil {
		storage = &storageState[K]{class: class, sleeping: map[cause]*fifo[K]{}, wantsProbe: map[cause]bool{}}
		r.storages[class] = storage
	}
	// Count the key first, because forgetCall drops the state of a class without failing keys.
	storage.failingKeys++
	storage.isStalled = storage.isStalled || failedWith.code == codes.DeadlineExceeded

	state := r.ensureKeyState(key)
	r.forgetCall(key, state)
	state.storage = storage
	state.cause = failedWith
	state.reconnects = r.reconnects
	state.probeCountAtCall = storage.probeCount
}

// callSucceeded returns the keys to wake after a successful call. If the key's previous call had
// failed, it wakes some of the keys that failed in the same way. Otherwise it wakes none.
func (r *retries[K]) callSucceeded(key K, class string) []wakeUp[K] {
	r.mu.Lock()
	defer r.mu.Unlock()
	if storage := r.storages[class]; storage != nil {
		storage.isStalled = false
	}

	state := r.keys[key]
	if state == nil {
		return nil
	}
	defer r.forgetCall(key, state)
	return r.wakePeers(state, wakesPerSuccess)
}

// reconnected counts a reconnection of the driver, and returns the keys to wake.
func (r *retries[K]) reconnected() (wakeUps []wakeUp[K]) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reconnects++
	for _, storage := range r.storages {
		for failedWith, sleeping := range storage.sleeping {
			// A call that lost the connection may have crashed the driver, and could do so again.
			if !failedWith.connectionLost {
				wakeUps = append(wakeUps, r.wakeFirst(sleeping, wakesPerReconnect)...)
			}
		}
	}
	return wakeUps
}

func (r *retries[K]) wokenAfterReconnect(key K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	state := r.keys[key]
	return state != nil && state.wokenAfterReconnect
}

// wakeReplacement returns a key to wake in place of a key that was woken but made no call, for example
// because its object was deleted.
func (r *retries[K]) wakeReplacement(key K) []wakeUp[K] {
	r.mu.Lock()
	defer r.mu.Unlock()
	if state := r.keys[key]; state != nil {
		return r.wakePeers(state, 1)
	}
	return nil
}

// backOff returns how long the key waits after a failed pass.
func (r *retries[K]) backOff(key K, g growth) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()

	state := r.ensureKeyState(key)
	state.requeues++
	now := time.Now()
	if state.wasWoken && state.backoffEnd.After(now) {
		// The key was woken and has failed again. It waits for the rest of its backoff, and is not
		// woken again during that time.
		return max(state.backoffEnd.Sub(now), min(g.start, g.limit))
	}

	state.mean = g.grow(state.mean)
	delay := g.delay(state.mean)
	state.earliestRetry = now.Add(min(g.start, delay))
	state.backoffEnd = now.Add(delay)
	if state.storage != nil {
		state.phase = phaseSleeping
		state.peers().push(key)
	}
	return delay
}

func (r *retries[K]) requeues(key K) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if state := r.keys[key]; state != nil {
		return state.requeues
	}
	return 0
}

func (r *retries[K]) forget(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if state := r.keys[key]; state != nil {
		r.forgetCall(key, state)
		delete(r.keys, key)
	}
}

// The callers of the following methods hold mu.

func (r *retries[K]) ensureKeyState(key K) *keyState[K] {
	if r.keys[key] == nil {
		r.keys[key] = &keyState[K]{}
	}
	return r.keys[key]
}

// forgetCall forgets the key's last failed call, but keeps its backoff.
func (r *retries[K]) forgetCall(key K, state *keyState[K]) {
	if state.storage == nil {
		return
	}
	state.stopSleeping(key)
	state.storage.failingKeys--
	if state.storage.failingKeys == 0 {
		delete(r.storages, state.storage.class)
	}
	state.storage = nil
	state.wokenAfterReconnect = false
}

// wakePeers wakes up to count keys that have failed in the same way as the key with this state.
func (r *retries[K]) wakePeers(state *keyState[K], count int) []wakeUp[K] {
	if state.storage == nil {
		return nil
	}
	return r.wakeFirst(state.peers(), count)
}

// wakeFirst wakes up to count of the sleeping keys, and returns the keys that have to be queued.
func (r *retries[K]) wakeFirst(sleeping *fifo[K], count int) (wakeUps []wakeUp[K]) {
	now := time.Now()
	for range count {
		key, ok := sleeping.pop()
		if !ok {
			break
		}

		state := r.keys[key]
		state.phase = phaseWoken
		hasReconnected := state.reconnects != r.reconnects
		if hasReconnected && !state.cause.connectionLost {
			state.wokenAfterReconnect = true
			state.earliestRetry = now // The minimum delay was meant for a driver process that is gone.
		}
		// A key whose backoff has ended is already in the queue, and must not be queued twice.
		if state.backoffEnd.After(now) {
			wakeUps = append(wakeUps, wakeUp[K]{key, state.earliestRetry})
		}
	}
	return wakeUps
}

// peers returns the sleeping keys with the same class and cause.
func (s *keyState[K]) peers() *fifo[K] {
	if s.storage.sleeping[s.cause] == nil {
		s.storage.sleeping[s.cause] = &fifo[K]{}
	}
	return s.storage.sleeping[s.cause]
}

// stopSleeping removes the key from the sleeping keys, so that it can't be woken.
func (s *keyState[K]) stopSleeping(key K) {
	if s.phase == phaseSleeping {
		s.peers().remove(key)
	}
	s.phase = phaseActive
}
