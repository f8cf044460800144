package sources

import (
	"maps"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"
)

// keyedSemaphore limits the number of concurrent CreateVolume calls with the same key, which identifies
// a data source (--max-creates-per-source). Each key has a fixed number of seats, and a call needs one
// seat. A claim that finds no free seat waits in a queue and occupies no worker. When a seat becomes
// free, it is reserved for the first claim in the queue, and wake is called for that claim.
//
//	tryAcquire ──▶ has a seat ── release ──▶ removed, or busy
//	  │                 ▲
//	  └── waits ────────┘  retries before first calls
//
// A driver may continue to copy data between two calls for one claim. Such a claim is called busy.
// A first call waits for busy claims as if their calls were running. A retry waits only for running
// calls, and these have a deadline, so no retry waits forever.
//
// A nil *keyedSemaphore allows every call. A keyedSemaphore is safe for concurrent use.
type keyedSemaphore struct {
	limit int
	// wake is called without holding mu.
	wake func(types.UID)

	mu sync.Mutex
	// keys has an entry for each key that a claim is using, and keyOf maps each such claim to its key.
	keys  map[string]*keyState
	keyOf map[types.UID]string
	// draining means that the workqueue has stopped, so claims no longer wait for a seat.
	draining bool
}

// keyState holds the claims of one data source. Each claim is in only one of the fields.
type keyState struct {
	// seats has the claims with a seat. The value is true if the call is running, and false if the
	// seat is only reserved.
	seats map[types.UID]bool
	// busy has the claims whose volume the driver may be working on between two calls.
	busy map[types.UID]bool
	// retries is the queue of the claims for which an earlier call may still be running.
	retries []types.UID
	// firstCalls is the queue of the other claims.
	firstCalls []types.UID
}

// newKeyedSemaphore returns a keyedSemaphore with limit seats per key, or nil if limit is 0.
func newKeyedSemaphore(limit int, wake func(types.UID)) *keyedSemaphore {
	if limit <= 0 {
		return nil
	}
	return &keyedSemaphore{limit: limit, wake: wake, keys: map[string]*keyState{}, keyOf: map[types.UID]string{}}
}

// markBusy adds the claim as busy, because the driver may be continuing an earlier process's call.
func (k *keyedSemaphore) markBusy(uid types.UID, key string) {
	if k == nil || key == "" {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.stateOf(key).busy[uid] = true
	k.keyOf[uid] = key
}

// stateOf returns the state of the key, and creates it if necessary. The caller holds mu.
func (k *keyedSemaphore) stateOf(key string) *keyState {
	state := k.keys[key]
	if state == nil {
		state = &keyState{seats: map[types.UID]bool{}, busy: map[types.UID]bool{}}
		k.keys[key] = state
	}
	return state
}

// tryAcquire reports whether the claim may make a call now. If it may, release must be called
// afterwards. If not, the claim waits in a queue, and wake is called when the claim has a seat. The
// key "" has no limit. isRetry is true if an earlier call for the claim may still be running.
func (k *keyedSemaphore) tryAcquire(uid types.UID, key string, isRetry bool) bool {
	if k == nil || key == "" {
		return true
	}
	k.mu.Lock()
	defer k.mu.Unlock()

	state := k.stateOf(key)
	queue := state.queue(isRetry)
	if slices.Contains(*queue, uid) {
		return false // The claim keeps its place in the queue.
	}
	if _, isSeated := state.seats[uid]; isSeated {
		state.seats[uid] = true // The call now runs.
		return true
	}

	state.remove(uid) // The claim may be busy, or in the other queue.
	if state.hasFreeSeat(k.limit, isRetry) {
		state.seats[uid] = true
		k.keyOf[uid] = key
		return true
	}
	if !k.draining {
		*queue = append(*queue, uid)
		k.keyOf[uid] = key
	}
	return false
}

// release removes the claim from its seat or queue. If busy is true, the claim then counts as busy.
func (k *keyedSemaphore) release(uid types.UID, busy bool) {
	if k == nil {
		return
	}
	for _, next := range k.vacate(uid, busy) {
		k.wake(next)
	}
}

// vacate is the part of release that holds mu. It returns the claims for which it has reserved a seat.
func (k *keyedSemaphore) vacate(uid types.UID, busy bool) []types.UID {
	k.mu.Lock()
	defer k.mu.Unlock()
	key, known := k.keyOf[uid]
	if !known {
		return nil
	}

	state := k.keys[key]
	state.remove(uid)
	if busy {
		state.busy[uid] = true
	} else {
		delete(k.keyOf, uid)
	}

	toWake := state.reserve(k.limit)
	if len(state.seats)+len(state.busy)+len(state.retries)+len(state.firstCalls) == 0 {
		delete(k.keys, key)
	}
	return toWake
}

// drain must be called when the workqueue stops, because woken claims are then no longer processed.
// Running calls keep their seats. All other claims are removed, and must call tryAcquire again.
func (k *keyedSemaphore) drain() {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()

	k.draining = true
	for uid, key := range k.keyOf {
		if state := k.keys[key]; !state.seats[uid] {
			state.remove(uid)
			delete(k.keyOf, uid)
		}
	}
	maps.DeleteFunc(k.keys, func(_ string, state *keyState) bool { return len(state.seats) == 0 })
}

// waiting returns the number of claims in the queues.
func (k *keyedSemaphore) waiting() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	count := 0
	for state := range maps.Values(k.keys) {
		count += len(state.retries) + len(state.firstCalls)
	}
	return count
}

// hasFreeSeat reports whether another call may begin. Busy claims don't hold back a retry.
func (s *keyState) hasFreeSeat(limit int, isRetry bool) bool {
	if isRetry {
		return len(s.seats) < limit
	}
	return len(s.seats)+len(s.busy) < limit
}

func (s *keyState) queue(isRetry bool) *[]types.UID {
	if isRetry {
		return &s.retries
	}
	return &s.firstCalls
}

// reserve reserves the free seats for claims in the queues, retries first, and returns these claims.
func (s *keyState) reserve(limit int) []types.UID {
	var reserved []types.UID
	for _, isRetry := range []bool{true, false} {
		for queue := s.queue(isRetry); len(*queue) > 0 && s.hasFreeSeat(limit, isRetry); *queue = (*queue)[1:] {
			s.seats[(*queue)[0]] = false // The seat is reserved, but the call isn't running yet.
			reserved = append(reserved, (*queue)[0])
		}
	}
	return reserved
}

func (s *keyState) remove(uid types.UID) {
	delete(s.seats, uid)
	delete(s.busy, uid)
	isClaim := func(other types.UID) bool { return other == uid }
	s.retries = slices.DeleteFunc(s.retries, isClaim)
	s.firstCalls = slices.DeleteFunc(s.firstCalls, isClaim)
}
