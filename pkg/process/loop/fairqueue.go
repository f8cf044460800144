package loop

import (
	"sync"
	"time"
)

// Flow says on whose behalf a key of the workqueue is processed, so that workers are shared fairly.
// StorageClasses take turns. Within a class, first attempts go before retries, and namespaces take
// turns.
type Flow struct {
	Class     string
	Namespace string
	// Background gives the key a lower priority. Such keys occupy at most half of the workers, or
	// one worker if there is only one.
	Background bool
}

// job is a key that is waiting for a worker, or is being processed.
type job[K comparable] struct {
	key  K
	flow Flow
	// isRetry reports whether the key has failed before.
	isRetry  bool
	queuedAt time.Time
}

// fairQueue decides which key gets the next worker. It is the workqueue.Queue of a Loop.
//
// A workqueue's Get can wait for a key, but not for a free worker or for a paused class. So the
// goroutine that calls Get first calls assign, which waits for those and chooses a key. Get then
// calls Pop, which returns the chosen key.
type fairQueue[K comparable] struct {
	workers int
	flowOf  func(K) Flow
	retries *retries[K]

	// mu guards all fields below.
	mu sync.Mutex
	// changed is signaled when a waiting key may be able to start.
	changed sync.Cond
	closed  bool
	// order holds the waiting jobs in the order in which they get a worker.
	order line[*job[K]]
	// waiting holds the same jobs by key.
	waiting map[K]*job[K]
	// assigned is the job that assign has chosen, until Pop returns its key.
	assigned *job[K]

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
		waiting:     map[K]*job[K]{},
		busyByClass: map[string]int{},
	}
	q.changed.L = &q.mu

	// The order has four levels: foreground before background, then by class, attempt and namespace.
	q.order = &priority[*job[K]]{
		isLow: func(j *job[K]) bool { return j.flow.Background },
		high:  byClass[K](q.classPaused),
		low:   byClass[K](q.backgroundPaused),
	}
	return q
}

func byClass[K comparable](paused func(class string) bool) line[*job[K]] {
	return &roundRobin[string, *job[K]]{
		groupOf: func(j *job[K]) string { return j.flow.Class },
		newLine: byAttempt[K],
		paused:  paused,
	}
}

func byAttempt[K comparable]() line[*job[K]] {
	return &priority[*job[K]]{
		isLow: func(j *job[K]) bool { return j.isRetry },
		high:  byNamespace[K](),
		low:   byNamespace[K](),
	}
}

func byNamespace[K comparable]() line[*job[K]] {
	return &roundRobin[string, *job[K]]{
		groupOf: func(j *job[K]) string { return j.flow.Namespace },
		newLine: func() line[*job[K]] { return &fifo[*job[K]]{} },
	}
}

// classPaused reports whether the class must leave the free workers to other classes. That applies
// only to a stalled class, which is a class whose driver calls time out. All stalled classes share
// one limit, which leaves a tenth of the workers to the rest. With separate limits, two stalled
// classes could take all workers. The caller must hold mu.
func (q *fairQueue[K]) classPaused(class string) bool {
	limit := max(1, q.workers-max(1, q.workers/10))
	if q.busy < limit || !q.retries.isStalled(class) {
		return false
	}

	stalledWorkers := 0
	for other, busy := range q.busyByClass {
		if q.retries.isStalled(other) {
			stalledWorkers += busy
		}
	}
	return stalledWorkers >= limit
}

// backgroundPaused is like classPaused, but also applies the limit for background keys.
func (q *fairQueue[K]) backgroundPaused(class string) bool {
	return q.busyBackground >= max(1, q.workers/2) || q.classPaused(class)
}

// Push implements workqueue.Queue.
func (q *fairQueue[K]) Push(key K) {
	j := &job[K]{key: key, flow: q.flowOf(key), isRetry: q.retries.hasFailed(key), queuedAt: time.Now()}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting[key] = j
	q.order.push(j)
	q.changed.Signal()
}

// Touch implements workqueue.Queue, and is called when a queued key is added again. The key keeps
// its position unless its flow has changed.
func (q *fairQueue[K]) Touch(key K) {
	flow := q.flowOf(key)
	q.mu.Lock()
	defer q.mu.Unlock()
	if j := q.waiting[key]; j != nil && j.flow != flow {
		q.order.remove(j)
		j.flow = flow
		q.order.push(j)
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

// Pop implements workqueue.Queue. It must be called after assign has chosen a key.
func (q *fairQueue[K]) Pop() K {
	q.mu.Lock()
	defer q.mu.Unlock()
	key := q.assigned.key
	q.assigned = nil
	return key
}

// assign waits until a key may start, and reserves a worker for it until release is called. It
// returns false after shutDown.
func (q *fairQueue[K]) assign() (*job[K], bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for ; !q.closed; q.changed.Wait() {
		if q.busy >= q.workers {
			continue
		}
		if j, ok := q.order.pop(); ok {
			delete(q.waiting, j.key)
			q.assigned = j
			q.countBusy(j.flow, 1)
			return j, true
		}
	}
	return nil, false
}

func (q *fairQueue[K]) release(j *job[K]) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.countBusy(j.flow, -1)
	q.changed.Signal()
}

// countBusy adds delta to the counts of occupied workers. The caller must hold mu.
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
