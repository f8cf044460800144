package events

import (
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
)

// Limits of the queued events and of the bytes of their messages. One object can take only a part of the whole.
const (
	maxEvents       = 20_000
	maxBytes        = 8 << 20
	maxObjectEvents = maxEvents / 16
	maxObjectBytes  = maxBytes / 16
)

// backlog has the events that are not written yet, by object. It may be used concurrently.
type backlog struct {
	mu      sync.Mutex
	objects map[objectKey]*objectEvents
	events  int
	bytes   int
	emptied chan struct{} // closed with the removal of the last event; nil without events
}

type objectKey struct {
	uid             types.UID
	namespace, name string
}

func keyOf(event *corev1.Event) objectKey {
	object := &event.InvolvedObject
	return objectKey{uid: object.UID, namespace: object.Namespace, name: object.Name}
}

type objectEvents struct {
	events []*pending // the oldest first
	bytes  int
}

// pending is an event with the state of its attempts. Only the worker that has its object may change it.
type pending struct {
	event      *corev1.Event
	replaced   int32                        // the number of held repeats that this one stands for, besides itself
	isFirst    bool                         // it is the first of its kind, which the spam filter must not drop
	correlated *record.EventCorrelateResult // nil before the first attempt
	tries      int
	responses  int64 // Writer.responses at the last attempt
}

// add returns the position of the event among those of its object, from 1; 0 if there is no room for it.
func (b *backlog) add(p *pending) (position int) {
	event := p.event
	b.mu.Lock()
	defer b.mu.Unlock()
	size := len(event.Message)
	if b.events >= maxEvents || b.bytes+size > maxBytes {
		return 0
	}
	key := keyOf(event)
	o := b.objects[key]
	if o == nil {
		o = &objectEvents{}
	}
	if len(o.events) >= maxObjectEvents || o.bytes+size > maxObjectBytes {
		return 0
	}
	if b.events == 0 {
		b.emptied = make(chan struct{})
	}
	o.events = append(o.events, p)
	o.bytes += size
	b.objects[key] = o
	b.events++
	b.bytes += size
	return len(o.events)
}

// oldest returns the oldest event of an object, which must have one.
func (b *backlog) oldest(key objectKey) *pending {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.objects[key].events[0]
}

// removeOldest removes what oldest returns, and returns how many events the object has left.
func (b *backlog) removeOldest(key objectKey) (left int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o := b.objects[key]
	size := len(o.events[0].event.Message)
	o.events = slices.Delete(o.events, 0, 1)
	o.bytes -= size
	if len(o.events) == 0 {
		delete(b.objects, key)
	}
	b.events--
	b.bytes -= size
	if b.events == 0 {
		close(b.emptied)
		b.emptied = nil
	}
	return len(o.events)
}

func (b *backlog) len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.events
}

// whenEmptied returns a channel that is closed when no event is left; nil if none is left now.
func (b *backlog) whenEmptied() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.emptied
}
