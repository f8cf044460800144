package cluster

import (
	"context"
	"crypto/sha256"
	"fmt"
	"hash/fnv"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

const (
	// eventQueues is the number of queues, each with one writer. During a burst, a writer sends only a few events per
	// second; see claimPriority.
	eventQueues = 16
	// eventCacheSize is the size of the caches of the correlator, as in client-go.
	eventCacheSize = 4096
)

// Component returns the source component of the events on claims and PersistentVolumes: <driver>_<hostname>_<uuid>. The UUID
// is derived from the other two, so that a restarted process increases the count of existing events.
func Component(driver, hostname string) string {
	sum := sha256.Sum256([]byte(driver + "\x00" + hostname))
	id := sum[:16]
	id[6] = id[6]&0x0f | 0x80 // version 8: custom
	id[8] = id[8]&0x3f | 0x80
	return fmt.Sprintf("%s_%s_%x-%x-%x-%x-%x", driver, hostname, id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}

// Events writes events in the background, those of one object in order. Events are queued while the API server is
// unavailable, and dropped after twelve failed attempts or if the queue is full. Repetitions, similar events and too many
// events of one object are handled as in client-go. It may be used concurrently.
//
// The broadcaster of client-go is not used, because one event that cannot be written blocks all others there.
type Events struct {
	logger klog.Logger
	queues [eventQueues]*eventQueue
}

// NewEvents returns Events; Run writes them. No other component should use the client. ctx has the logger.
func NewEvents(ctx context.Context, client kubernetes.Interface) *Events {
	e := &Events{logger: klog.FromContext(ctx)}
	correlator := newCorrelator()
	for n := range e.queues {
		e.queues[n] = newEventQueue(client, correlator)
	}
	return e
}

// newCorrelator returns the correlator of all queues. To save memory, it stores a hash instead of the message of an event
// in the keys for similar events.
func newCorrelator() *record.EventCorrelator {
	return record.NewEventCorrelatorWithOptions(record.CorrelatorOptions{
		LRUCacheSize: eventCacheSize,
		KeyFunc: func(event *corev1.Event) (aggregate, local string) {
			aggregate, local = record.EventAggregatorByReasonFunc(event)
			sum := sha256.Sum256([]byte(local))
			return aggregate, string(sum[:])
		},
		MessageFunc: func(event *corev1.Event) string {
			return text.Cut(record.EventAggregatorByReasonMessageFunc(event), text.MaxEventBytes)
		},
	})
}

// Run writes events until ctx ends. If events are left then, the error has their number; call Flush first.
func (e *Events) Run(ctx context.Context) error {
	ctx = klog.NewContext(ctx, e.logger)
	var writers sync.WaitGroup
	for _, q := range e.queues {
		writers.Go(func() { loop.Restart(ctx, "events", q.run) })
	}
	writers.Wait()
	if n := e.queued(); n > 0 {
		return fmt.Errorf("%d events were not written", n)
	}
	return nil
}

// Flush waits until all queues are empty. If ctx ends first, the error wraps its cause.
func (e *Events) Flush(ctx context.Context) error {
	for _, q := range e.queues {
		select {
		case <-q.flushed():
		case <-ctx.Done():
			return fmt.Errorf("%d events are not written yet: %w", e.queued(), context.Cause(ctx))
		}
	}
	return nil
}

func (e *Events) queued() int {
	n := 0
	for _, q := range e.queues {
		n += q.len()
	}
	return n
}

// add adds event to the queue of its object.
func (e *Events) add(event *corev1.Event) {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(event.InvolvedObject.UID))
	_, _ = hash.Write([]byte(event.InvolvedObject.Name))
	if !e.queues[hash.Sum32()%eventQueues].add(event) {
		e.logger.Error(nil, "Event dropped because the queue is full",
			"object", klog.KRef(event.InvolvedObject.Namespace, event.InvolvedObject.Name), "reason", event.Reason)
	}
}
