package cluster

import (
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
)

const (
	// maxQueuedEvents and maxQueuedBytes bound the events of one queue and their messages.
	maxQueuedEvents, maxQueuedBytes = 1250, 512 << 10
	// eventTries is how often an event is sent at most. client-go has the same limit.
	eventTries = 12
	// eventRetryStart and eventRetryMax bound the backoff between attempts.
	eventRetryStart, eventRetryMax = time.Second, 10 * time.Second
)

// eventQueue has the events that one goroutine writes. Events of one object are written in order. After a failed attempt the
// object goes to the end of the queue, so that it does not delay the events of others.
type eventQueue struct {
	client     kubernetes.Interface
	correlator *record.EventCorrelator
	added      chan struct{} // has a token after an event was added

	mu      sync.Mutex
	objects map[objectKey]*objectEvents
	queue   []*objectEvents // all objects but the one that run is working on
	length  int             // in events
	bytes   int             // of their messages
	empty   chan struct{}   // closed when the queue is empty; nil if nothing waits for that

	// Used by run only.
	responses int           // of the API server so far
	pause     time.Duration // before the next attempt, while the API server does not respond
}

type objectKey struct {
	uid             types.UID
	namespace, name string
}

// objectEvents are the queued events of one object.
type objectEvents struct {
	key    objectKey
	events []*corev1.Event // guarded by mu of the queue

	// About the first event; used by run only.
	result    *record.EventCorrelateResult // nil before the first attempt
	tries     int
	responses int           // responses of the queue at the last attempt
	backoff   time.Duration // before the next attempt
	due       time.Time     // time of the next attempt
}

func newEventQueue(client kubernetes.Interface, correlator *record.EventCorrelator) *eventQueue {
	return &eventQueue{client: client, correlator: correlator, added: make(chan struct{}, 1), objects: map[objectKey]*objectEvents{}}
}

// add returns false if the queue is full.
func (q *eventQueue) add(event *corev1.Event) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.length >= maxQueuedEvents || q.bytes+len(event.Message) > maxQueuedBytes {
		return false
	}
	key := objectKey{event.InvolvedObject.UID, event.InvolvedObject.Namespace, event.InvolvedObject.Name}
	o, known := q.objects[key]
	if !known {
		o = &objectEvents{key: key}
		q.objects[key] = o
		q.queue = append(q.queue, o)
	}
	o.events = append(o.events, event)
	q.length++
	q.bytes += len(event.Message)
	select {
	case q.added <- struct{}{}:
	default:
	}
	return true
}

func (q *eventQueue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.length
}

// flushed returns a channel that is closed when the queue is empty.
func (q *eventQueue) flushed() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.empty == nil {
		q.empty = make(chan struct{})
	}
	empty := q.empty
	q.signalEmpty()
	return empty
}

// signalEmpty closes the channel empty if the queue is empty. The caller holds mu.
func (q *eventQueue) signalEmpty() {
	if q.length == 0 && q.empty != nil {
		close(q.empty)
		q.empty = nil
	}
}

// next removes the first object that is due from the queue, and returns it with its first event. If none is due, it returns
// the time until one is; zero if the queue is empty.
func (q *eventQueue) next(now time.Time) (o *objectEvents, first *corev1.Event, wait time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, o := range q.queue {
		left := o.due.Sub(now)
		if left <= 0 {
			q.queue = slices.Delete(q.queue, i, i+1)
			return o, o.events[0], 0
		}
		if wait == 0 || left < wait {
			wait = left
		}
	}
	return nil, nil, wait
}

// requeue adds the object to the end of the queue, without its first event if that is done.
func (q *eventQueue) requeue(o *objectEvents, done bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if done {
		q.length--
		q.bytes -= len(o.events[0].Message)
		o.events[0] = nil
		o.events = o.events[1:]
		o.result, o.tries, o.backoff, o.due = nil, 0, 0, time.Time{}
	}
	if len(o.events) > 0 {
		q.queue = append(q.queue, o)
	} else {
		delete(q.objects, o.key)
	}
	if q.length == 0 {
		q.queue = nil // frees its array
	}
	q.signalEmpty()
}
