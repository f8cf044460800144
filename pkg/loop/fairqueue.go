package loop

import (
	"sync"
	"time"
)

// Flow says on whose behalf a key is processed, so that workers are shared fairly. StorageClasses
// take turns. Within a class, first attempts go before retries, and namespaces take turns.
type Flow struct {
	Class     string
	Namespace string
	// Background gives the key a lower priority. Such keys occupy at most half of the workers, or
	// one worker if there is only one.
	Background bool
}

// ticket is a key that is waiting for a worker, or is being processed.
type ticket[K comparable] struct {
	key  K
	flow Flow
	// retry reports whether the key has failed before.
	retry  bool
	queued time.Time
}

// fairQueue decides which key gets the next worker. It is the workqueue.Queue of a Loop.
//
// A workqueue's Get can wait only for a key, not for a free worker or a paused class. So the one
// goroutine that calls Get first waits in assign, and Pop then returns the key that assign chose.
type fairQueue[K comparable] struct {
	workers int
	flowOf  func(K) Flow
	retries *retries[K]

	mu sync.Mutex
	// changed is signaled when a waiting key may be able to start.
	changed sync.Cond
	closed  bool
	// order holds the waiting tickets in the order in which they get a worker.
	order line[*ticket[K]]
	// waiting holds the same tickets by key.
	waiting map[K]*ticket[K]
	// assigned is the ticket that assign has chosen, until Pop returns its key.
	assigned *ticket[K]

	// The following fields count the occupied workers: in total, for background keys, and by class.
	busy           int
	busyBackground int
	busyByClass    map[string]int
}

func newFairQueue[K comparable](workers int, flowOf func(K) Flow, retries *retries[K]) *fairQueue[K] {
	q := &fairQueue[K]{
		workers:     workers,
		flowOf:      flowOf,
		retries:     retries,
		waiting:     map[K]*ticket[K]{},
		busyByClass: map[string]int{},
	}
	q.changed.L = &q.mu

	q.order = &priority[*ticket[K]]{
		isLow: func(t *ticket[K]) bool { return t.flow.Background },
		high:  byClass[K](q.classPaused),
		low:   byClass[K](q.backgroundPaused),
	}
	return q
}

func byClass[K comparable](paused func(class string) bool) line[*ticket[K]] {
	return &roundRobin[string, *ticket[K]]{
		groupOf: func(t *ticket[K]) string { return t.flow.Class },
		newLine: byAttempt[K],
		paused:  paused,
	}
}

func byAttempt[K comparable]() line[*ticket[K]] {
	return &priority[*ticket[K]]{
		isLow: func(t *ticket[K]) bool { return t.retry },
		high:  byNamespace[K](),
		low:   byNamespace[K](),
	}
}

func byNamespace[K comparable]() line[*ticket[K]] {
	return &roundRobin[string, *ticket[K]]{
		groupOf: func(t *ticket[K]) string { return t.flow.Namespace },
		newLine: func() line[*ticket[K]] { return &fifo[*ticket[K]]{} },
	}
}

// classPaused reports whether the class must leave the free workers to others because it is stalled
// (its calls to the driver time out). The stalled classes together must leave a tenth of the
// workers, because two classes with separate limits could take them all. The caller must hold mu.
func (q *fairQueue[K]) classPaused(class string) bool {
	limit := max(1, q.workers-max(1, q.workers/10))
	if q.busy < limit || !q.retries.stalled(class) {
		return false
	}

	stalled := 0
	for other, busy := range q.busyByClass {
		if q.retries.stalled(other) {
			stalled += busy
		}
	}
	return stalled >= limit
}

// backgroundPaused is like classPaused, but also applies the limit for background keys.
func (q *fairQueue[K]) backgroundPaused(class string) bool {
	return q.busyBackground >= max(1, q.workers/2) || q.classPaused(class)
}

// Push implements workqueue.Queue.
func (q *fairQueue[K]) Push(key K) {
	t := &ticket[K]{key: key, flow: q.flowOf(key), retry: q.retries.hasFailed(key), queued: time.Now()}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting[key] = t
	q.order.push(t)
	q.changed.Signal()
}

// Touch implements workqueue.Queue. The key keeps its position unless its flow has changed.
func (q *fairQueue[K]) Touch(key K) {
	flow := q.flowOf(key)
	q.mu.Lock()
	defer q.mu.Unlock()
	if t := q.waiting[key]; t != nil && t.flow != flow {
		q.order.remove(t)
		t.flow = flow
		q.order.push(t)
		q.changed.Signal()
	}
}

// Len implements workqueue.Queue.
func (q *fairQueue[K]) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.assigned != nil {
		return len(q.waiting) + 1
	}
	return len(q.waiting)
}

// Pop implements workqueue.Queue.
func (q *fairQueue[K]) Pop() K {
	q.mu.Lock()
	defer q.mu.Unlock()
	key := q.assigned.key
	q.assigned = nil
	return key
}

// assign waits until a key may start, and reserves a worker for it until release is called. It
// returns false after shutDown.
func (q *fairQueue[K]) assign() (*ticket[K], bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for ; !q.closed; q.changed.Wait() {
		if q.busy >= q.workers {
			continue
		}
		if t, ok := q.order.pop(); ok {
			delete(q.waiting, t.key)
			q.assigned = t
			q.countBusy(t.flow, 1)
			return t, true
		}
	}
	return nil, false
}

func (q *fairQueue[K]) release(t *ticket[K]) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.countBusy(t.flow, -1)
	q.changed.Signal()
}

func (q *fairQueue[K]) countBusy(flow Flow, delta int) {
	q.busy += delta
	if flow.Background {
		q.busyBackground += delta
	}
	q.busyByClass[flow.Class] += delta
	if q.busyByClass[flow.Class] == 0 {
		delete(q.busyByClass, flow.Class)
	}
}

func (q *fairQueue[K]) shutDown() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.changed.Signal()
}
