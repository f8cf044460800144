package sources

import (
	"maps"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"
)

// seating limits the number of concurrent CreateVolume calls with the same key: calls for volumes from one source
// (--max-creates-per-source). A claim over the limit waits in a queue and occupies no worker. When a seat becomes
// free, it is reserved for the first claim in the queue, and wake is called for that claim.
//
//	tryAcquire ──▶ has a seat ── release ──▶ removed, or busy
//	  │                 ▲
//	  └── waits ────────┘  retries before first calls
//
// A driver may continue to copy data between two calls of one operation. Such an operation is busy, and counts against
// the limit for first calls as if its call were running. It does not count for retries: they wait only for running
// calls, which have a deadline, so no retry waits forever.
//
// A nil *seating has no limit. Safe for concurrent use.
type seating struct {
	limit int
	wake  func(types.UID) // called without mu

	mu       sync.Mutex
	keys     map[string]*keyState // only keys that a claim has
	keyOf    map[types.UID]string // claim → its key
	draining bool                 // claims are not queued any more
}

// keyState has the claims with one key. Each claim is in only one of the fields.
type keyState struct {
	seats      map[types.UID]bool // true if the call is running, false if the seat is reserved
	busy       map[types.UID]bool // the driver continues the operation between two calls
	retries    []types.UID        // waiting, and an earlier call may be running
	firstCalls []types.UID        // waiting for the first call
}

// newSeating returns nil, which has no limit, if limit is 0.
func newSeating(limit int, wake func(types.UID)) *seating {
	if limit <= 0 {
		return nil
	}
	return &seating{limit: limit, wake: wake, keys: map[string]*keyState{}, keyOf: map[types.UID]string{}}
}

// markBusy adds the claim as busy: the driver may be continuing the operation of an earlier process.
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

// tryAcquire reports whether the claim may make a call now. Then release must be called after it. Otherwise the claim
// is queued, and wake is called when it has a seat. The key "" has no limit. retry is true if an earlier call of the
// operation may be running.
func (l *seating) tryAcquire(uid types.UID, key string, retry bool) bool {
	if l == nil || key == "" {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.at(key)
	queue := s.queue(retry)
	if slices.Contains(*queue, uid) {
		return false
	}
	if _, holds := s.seats[uid]; holds {
		s.seats[uid] = true
		return true
	}
	s.remove(uid)
	if s.hasSeat(l.limit, retry) {
		s.seats[uid] = true
		l.keyOf[uid] = key
		return true
	}
	if !l.draining {
		*queue = append(*queue, uid)
		l.keyOf[uid] = key
	}
	return false
}

// release removes the claim from its seat or queue. If busy is true, the driver continues the operation, and the claim
// counts as busy.
func (l *seating) release(uid types.UID, busy bool) {
	if l == nil {
		return
	}
	for _, next := range l.releaseLocked(uid, busy) {
		l.wake(next)
	}
}

// releaseLocked is release without the calls of wake. It returns the claims to wake.
func (l *seating) releaseLocked(uid types.UID, busy bool) []types.UID {
	l.mu.Lock()
	defer l.mu.Unlock()
	key, known := l.keyOf[uid]
	if !known {
		return nil
	}
	s := l.keys[key]
	s.remove(uid)
	if busy {
		s.busy[uid] = true
	} else {
		delete(l.keyOf, uid)
	}
	woken := s.reserve(l.limit)
	if len(s.seats)+len(s.busy)+len(s.retries)+len(s.firstCalls) == 0 {
		delete(l.keys, key)
	}
	return woken
}

// drain must be called when the queue of claims stops, since that does not process woken claims any more. Running calls
// keep their seats. Claims that wait or have a reserved seat are removed, and must call tryAcquire again.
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
