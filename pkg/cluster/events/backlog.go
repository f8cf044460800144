package events

import (
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
)

// These constants limit the events that wait to be written to the API server, by number and by the
// size of their messages. A single object can take only a part of the total.
const (
	maxEvents       = 20_000
	maxBytes        = 8 << 20
	maxObjectEvents = maxEvents / 16
	maxObjectBytes  = maxBytes / 16
)

// backlog has the unwritten events, grouped by their involved object. It is safe for concurrent use.
type backlog struct {
	mu           sync.Mutex
	objects      map[objectKey]*objectEvents
	eventCount   int
	messageBytes int
	// emptied is closed when the last event is removed. It is nil while the backlog is empty.
	emptied chan struct{}
}

type objectKey struct {
	uid       types.UID
	namespace string
	name      string
}

func objectKeyOf(event *corev1.Event) objectKey {
	object := &event.InvolvedObject
	return objectKey{uid: object.UID, namespace: object.Namespace, name: object.Name}
}

// objectEvents has the unwritten events of one object, oldest first.
type objectEvents struct {
	events       []*pendingEvent
	messageBytes int
}

// pendingEvent is an unwritten event, with the state of the attempts to write it. Once it is in the
// backlog, only the worker that is handling its object may change it.
type pendingEvent struct {
	event *corev1.Event
	// replaced is the number of earlier repeats that were held back, and that this event stands for.
	replaced int32
	// spamExempt exempts a success, or the first event of an eventGroup, from the spam filter.
	spamExempt bool
	// correlated is the result of client-go's correlator, kept from the first attempt for retries.
	correlated *record.EventCorrelateResult
	// tries is the number of failed attempts that count toward maxTries.
	tries int
	// responses is the value of Writer.responses at the last attempt that counted.
	responses int64
}

// add appends the event, and returns how many events its object now has. It returns 0 if the
// backlog has no room for the event.
func (b *backlog) add(pending *pendingEvent) (objectEventCount int) {
	event := pending.event
	b.mu.Lock()
	defer b.mu.Unlock()

	size := len(event.Message)
	if b.eventCount >= maxEvents || b.messageBytes+size > maxBytes {
		return 0
	}
	key := objectKeyOf(event)
	object := b.objects[key]
	if object == nil {
		object = &objectEvents{}
	}
	if len(object.events) >= maxObjectEvents || object.messageBytes+size > maxObjectBytes {
		return 0
	}

	if b.eventCount == 0 {
		b.emptied = make(chan struct{})
	}
	object.events = append(object.events, pending)
	object.messageBytes += size
	b.objects[key] = object
	b.eventCount++
	b.messageBytes += size
	return len(object.events)
}

// oldest returns the oldest event of an object, which must have one.
func (b *backlog) oldest(key objectKey) *pendingEvent {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.objects[key].events[0]
}

// removeOldest removes the oldest event of an object, and returns how many the object has left.
func (b *backlog) removeOldest(key objectKey) (left int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	object := b.objects[key]
	size := len(object.events[0].event.Message)
	object.events = slices.Delete(object.events, 0, 1)
	object.messageBytes -= size
	if len(object.events) == 0 {
		delete(b.objects, key)
	}

	b.eventCount--
	b.messageBytes -= size
	if b.eventCount == 0 {
		close(b.emptied)
		b.emptied = nil
	}
	return len(object.events)
}

func (b *backlog) len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.eventCount
}

// whenEmptied returns a channel that is closed when no event is left, or nil if none is left now.
func (b *backlog) whenEmptied() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.emptied
}
