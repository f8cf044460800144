package events

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

const (
	// workers is the number of concurrent writes of events to the API server. During a burst of
	// claims, the client for events (see package cluster) lets each worker send only a few per second.
	workers = 16
	// maxTries is the number of failed attempts after which an event is dropped, as in client-go.
	maxTries = 12
	// retryStart and retryMax bound the backoff of an event, and the pause of a worker during an outage.
	retryStart = time.Second
	retryMax   = 10 * time.Second
)

// Writer writes events in the background, and keeps the events of each object in order. It replaces
// client-go's broadcaster, in which one event that cannot be written blocks all others. Events are
// queued while the API server is unavailable or fails (see pause). An event is dropped after twelve
// failed attempts (see shouldRetry), or if the queue is full. A Writer is safe for concurrent use.
//
// As in client-go, repeats are counted, similar events are combined, and too many events on one
// object are dropped as spam. Two more rules apply to the events of claims and PersistentVolumes,
// and to failures on Leases. An event that says something new is exempt from the spam filter (see
// maxGroups), and the repeats of all objects share five writes per second.
type Writer struct {
	logger klog.Logger
	sender sender
	// repeats holds back repeated events, and passes the rest to backlog, where they wait for a worker.
	repeats *repeats
	backlog backlog
	// queue gives each object of the backlog to one worker at a time, to keep its events in order.
	queue workqueue.TypedInterface[objectKey]
	// pause keeps objects out of queue while the API server answers with a 5xx.
	pause pause
	// responses counts the attempts that the API server responded to, and those that panicked.
	responses atomic.Int64
}

// NewWriter returns a Writer that logs to the logger of ctx, and writes nothing until Run is
// called. No other component should use the client.
func NewWriter(ctx context.Context, client kubernetes.Interface) *Writer {
	w := &Writer{
		logger:  klog.FromContext(ctx),
		sender:  sender{client: client, correlator: newCorrelator(), spam: newSpamFilter()},
		backlog: backlog{objects: map[objectKey]*objectEvents{}},
		queue:   workqueue.NewTyped[objectKey](),
	}
	w.repeats = newRepeats(w.add)
	w.pause.requeue = w.queue.Add
	return w
}

// Run writes events until ctx ends, and must be called only once. If events are left unwritten, it
// returns an error with their number. Call Flush before ending ctx to avoid that.
func (w *Writer) Run(ctx context.Context) error {
	ctx = klog.NewContext(ctx, w.logger)
	// The delaying queue starts a goroutine, which a Writer that never runs must not leave behind.
	delaying := workqueue.NewTypedDelayingQueueWithConfig(workqueue.TypedDelayingQueueConfig[objectKey]{Queue: w.queue})
	queue := workqueue.NewTypedRateLimitingQueueWithConfig(
		workqueue.NewTypedItemExponentialFailureRateLimiter[objectKey](retryStart, retryMax),
		workqueue.TypedRateLimitingQueueConfig[objectKey]{DelayingQueue: delaying},
	)

	var running sync.WaitGroup
	running.Go(func() { w.repeats.run(ctx) })
	for range workers {
		running.Go(func() { w.work(ctx, queue) })
	}

	<-ctx.Done()
	queue.ShutDown()
	running.Wait()
	if n := w.backlog.len(); n > 0 {
		return fmt.Errorf("%d events were not written", n)
	}
	return nil
}

// Flush drops the repeats that the rate limit is holding back, and waits until all other events
// have left the queue. If ctx ends first, the error wraps its cause. Flush is for a shutdown, which
// has no time for a pause, so there are no pauses from then on.
func (w *Writer) Flush(ctx context.Context) error {
	w.repeats.drop()
	w.pause.disable()
	emptied := w.backlog.whenEmptied()
	if emptied == nil {
		return nil
	}
	select {
	case <-emptied:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%d events are not written yet: %w", w.backlog.len(), context.Cause(ctx))
	}
}

// add queues the event, and reports whether there was room for it.
func (w *Writer) add(pending *pendingEvent) bool {
	switch w.backlog.add(pending) {
	case 0: // The backlog has no room.
		w.loggerOf(pending.event).Error(nil, "Event dropped because the queue is full")
		return false
	case 1: // The object has no other event in the backlog.
		// Queue the object only now. Adding it for later events would cut its backoff short.
		w.queue.Add(objectKeyOf(pending.event))
	}
	return true
}

// work writes events until ctx ends. It pauses while the API server does not respond, so that the
// number of requests in an outage does not grow with the backlog.
func (w *Writer) work(ctx context.Context, queue workqueue.TypedRateLimitingInterface[objectKey]) {
	failures := 0
	for {
		key, shutDown := queue.Get()
		if shutDown || ctx.Err() != nil {
			return
		}
		if err := w.writeOldest(ctx, queue, key); !isOutage(err) {
			failures = 0
			continue
		}

		select {
		case <-time.After(backoff.Delay(retryStart, retryMax, failures)):
			failures++
		case <-ctx.Done():
		}
	}
}

// writeOldest makes one attempt to write the oldest event of an object, and queues the object again if
// it has events left.
func (w *Writer) writeOldest(
	ctx context.Context, queue workqueue.TypedRateLimitingInterface[objectKey], key objectKey,
) error {
	defer queue.Done(key)
	for {
		oldest := w.backlog.oldest(key)
		err := w.attempt(ctx, oldest)
		if errors.Is(err, errHeld) {
			return nil
		}
		if err != nil && (ctx.Err() != nil || w.shouldRetry(oldest, err)) {
			queue.AddRateLimited(key)
			return err
		}

		queue.Forget(key)
		remaining := w.backlog.removeOldest(key)
		if remaining == 0 {
			return err
		}

		// After a claim's first Provisioning event, go on to write the result of that attempt. If
		// the claim went to the back of the queue during a mass failure, its error would wait for
		// the Provisioning event of every other claim.
		resultFollows := err == nil && oldest.spamExempt && oldest.event.Reason == wellknown.EventProvisioning
		if !resultFollows {
			queue.Add(key)
			return err
		}
	}
}

// attempt sends the event, unless it is dropped or the pause holds it back. It returns nil if the
// event is written or dropped.
func (w *Writer) attempt(ctx context.Context, pending *pendingEvent) error {
	isUnsent := false
	err := loop.Guard(ctx, "events", func() error {
		if w.sender.isSpam(ctx, pending) {
			isUnsent = true
			return nil
		}
		if err := w.pause.admit(pending); err != nil {
			isUnsent = true
			return err
		}
		return w.sender.write(ctx, pending)
	})

	switch {
	case errors.Is(err, errTooLate):
		w.loggerOf(pending.event).Error(err, "Event dropped because it is too old")
		return nil
	case isUnsent, isOutage(err):
		return err // Without a response, there is no news of the API server.
	}
	w.responses.Add(1)
	w.pause.observe(objectKeyOf(pending.event), err)
	return err
}

// shouldRetry logs and counts a failed attempt, and reports whether to try again.
func (w *Writer) shouldRetry(pending *pendingEvent, err error) bool {
	logger := w.loggerOf(pending.event)
	if apierr.Refused(err) {
		if apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
			logger = logger.V(5)
		}
		logger.Info("The API server rejected an event", "err", err)
		return false
	}

	// An outage of the API server must not use up maxTries. So an attempt counts only if w.responses
	// has grown since the event's previous attempt.
	if responses := w.responses.Load(); responses > pending.responses {
		pending.responses = responses
		pending.tries++
	}
	if pending.tries >= maxTries {
		logger.Error(err, "Event dropped after too many attempts", "tries", pending.tries)
		return false
	}
	logger.V(2).Info("Cannot write event, retrying", "err", err, "tries", pending.tries)
	return true
}

func (w *Writer) loggerOf(event *corev1.Event) klog.Logger {
	object := klog.KRef(event.InvolvedObject.Namespace, event.InvolvedObject.Name)
	return klog.LoggerWithValues(w.logger, "object", object, "reason", event.Reason)
}

// isOutage reports whether err means that the API server has not responded.
func isOutage(err error) bool {
	_, panicked := errors.AsType[*loop.PanicError](err)
	return err != nil && !apierr.Answered(err) && !panicked
}
