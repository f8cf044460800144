package sources

import (
	"maps"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"
)

// seating limits the number of concurrent CreateVolume calls with the same key, which identifies a
// data source (--max-creates-per-source). Each call needs one of the key's seats. A claim over the
// limit waits in a queue and occupies no worker. When a seat becomes free, it is reserved for the
// first claim in the queue, and wake is called for that claim.
//
//	tryAcquire ──▶ has a seat ── release ──▶ removed, or busy
//	  │                 ▲
//	  └── waits ────────┘  retries before first calls
//
// A driver may continue to copy data between two calls for one claim. Such a claim is busy, and
// counts against the limit for first calls as if its call were running. It doesn't count against
// retries, which wait only for running calls. Those have a deadline, so no retry waits forever.
//
// A nil *seating has no limit. It is safe for concurrent use.
type seating struct {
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

// newSeating returns a seating with limit seats for each key, or nil if limit is 0.
func newSeating(limit int, wake func(types.UID)) *seating {
	if limit <= 0 {
		return nil
	}
	return &seating{limit: limit, wake: wake, keys: map[string]*keyState{}, keyOf: map[types.UID]string{}}
}

// markBusy adds the claim as busy, because the driver may be continuing an earlier process's call.
func (l *seating) markBusy(uid types.UID, key string) {
	if l == nil || key == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.at(key).busy[uid] = true
	l.keyOf[uid] = key
}

// at returns the state of the key, and creates it if necessary. The caller holds mu.
func (l *seating) at(key string) *keyState {
	s := l.keys[key]
	if s == nil {
		s = &keyState{seats: map[types.UID]bool{}, busy: map[types.UID]bool{}}
		l.keys[key] = s
	}
	return s
}

// tryAcquire reports whether the claim may make a call now, in which case release must be called
// afterwards. Otherwise the claim is queued, and wake is called when it has a seat. The key "" has
// no limit. retry is true if an earlier call for the claim may still be running.
func (l *seating) tryAcquire(uid types.UID, key string, retry bool) bool {
	if l == nil || key == "" {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()

	state := l.at(key)
	queue := state.queue(retry)
	if slices.Contains(*queue, uid) {
		return false // The claim keeps its place in the queue.
	}
	if _, holds := state.seats[uid]; holds {
		state.seats[uid] = true
		return true
	}

	state.remove(uid)
	if state.hasSeat(l.limit, retry) {
		state.seats[uid] = true
		l.keyOf[uid] = key
		return true
	}
	if !l.draining {
		*queue = append(*queue, uid)
		l.keyOf[uid] = key
	}
	return false
}

// release removes the claim from its seat or queue. If busy is true, the claim then counts as busy.
func (l *seating) release(uid types.UID, busy bool) {
	if l == nil {
		return
	}
	for _, next := range l.vacate(uid, busy) {
		l.wake(next)
	}
}

// vacate is the part of release that takes mu. It returns the claims to wake.
func (l *seating) vacate(uid types.UID, busy bool) []types.UID {
	l.mu.Lock()
	defer l.mu.Unlock()
	key, known := l.keyOf[uid]
	if !known {
		return nil
	}

	state := l.keys[key]
	state.remove(uid)
	if busy {
		state.busy[uid] = true
	} else {
		delete(l.keyOf, uid)
	}

	woken := state.reserve(l.limit)
	if len(state.seats)+len(state.busy)+len(state.retries)+len(state.firstCalls) == 0 {
		delete(l.keys, key)
	}
	return woken
}

// drain must be called when the workqueue stops, because woken claims are then no longer processed.
// Running calls keep their seats. All other claims are removed, and must call tryAcquire again.
func (l *seating) drain() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.draining = true
	for uid, key := range l.keyOf {
		if s := l.keys[key]; !s.seats[uid] {
			s.remove(uid)
			delete(l.keyOf, uid)
		}
	}
	maps.DeleteFunc(l.keys, func(_ string, s *keyState) bool { return len(s.seats) == 0 })
}

// waiting returns the number of claims in the queues.
func (l *seating) waiting() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	for s := range maps.Values(l.keys) {
		n += len(s.retries) + len(s.firstCalls)
	}
	return n
}

func (s *keyState) hasSeat(limit int, retry bool) bool {
	if retry {
		return len(s.seats) < limit
	}
	return len(s.seats)+len(s.busy) < limit
}

func (s *keyState) queue(retry bool) *[]types.UID {
	if retry {
		return &s.retries
	}
	return &s.firstCalls
}

// reserve reserves the free seats for claims in the queues, retries first, and returns these claims.
func (s *keyState) reserve(limit int) []types.UID {
	var reserved []types.UID
	for _, retry := range []bool{true, false} {
		for queue := s.queue(retry); len(*queue) > 0 && s.hasSeat(limit, retry); *queue = (*queue)[1:] {
			s.seats[(*queue)[0]] = false
			reserved = append(reserved, (*queue)[0])
		}
	}
	return reserved
}

func (s *keyState) remove(uid types.UID) {
	delete(s.seats, uid)
	delete(s.busy, uid)
	is := func(other types.UID) bool { return other == uid }
	s.retries = slices.DeleteFunc(s.retries, is)
	s.firstCalls = slices.DeleteFunc(s.firstCalls, is)
}
