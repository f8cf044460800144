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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

const (
	// workers is the number of concurrent writes. During a burst of claims, the client Events of package cluster lets
	// each worker send only a few events per second.
	workers = 16
	// maxTries is how often an event is sent at most. client-go has the same limit.
	maxTries = 12
	// retryStart and retryMax bound the backoff of an event, and the pause of a worker during an outage.
	retryStart = time.Second
	retryMax   = 10 * time.Second
)

// Writer writes events in the background, those of one object in order. Events are queued while the API server is
// unavailable, and dropped after twelve failed attempts or if the queue is full. Repetitions, similar events and too
// many events of one object are handled as in client-go, except on claims, PersistentVolumes and the Leases of operations:
// there the first event of a kind is never taken for spam, and all repeats share five writes a second. It may
// be used concurrently.
//
// The broadcaster of client-go is not used, because one event that cannot be written blocks all others there.
type Writer struct {
	logger  klog.Logger
	sender  sender
	repeats *repeats
	backlog backlog
	// queue has the objects of the backlog. It gives each to one worker at a time, which keeps its events in order.
	queue workqueue.TypedInterface[objectKey]
	// responses counts those of the API server.
	responses atomic.Int64
}

// NewWriter returns a Writer; Run starts it. No other component should use the client. ctx has the logger.
func NewWriter(ctx context.Context, client kubernetes.Interface) *Writer {
	w := &Writer{
		logger:  klog.FromContext(ctx),
		sender:  sender{client: client, correlator: newCorrelator(), spam: newSpamFilter()},
		backlog: backlog{objects: map[objectKey]*objectEvents{}},
		queue:   workqueue.NewTyped[objectKey](),
	}
	w.repeats = newRepeats(w.add)
	return w
}

// Run writes events until ctx ends. It must be called once. If events are left, the error has their number; call
// Flush first.
func (w *Writer) Run(ctx context.Context) error {
	ctx = klog.NewContext(ctx, w.logger)
	// The delays need a goroutine, which a Writer that never runs must not leave behind.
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

// Flush drops the repeated events that wait for their turn, and waits until no other event is queued. If ctx ends
// first, the error wraps its cause.
func (w *Writer) Flush(ctx context.Context) error {
	w.repeats.drop()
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
func (w *Writer) add(p *pending) bool {
	switch w.backlog.add(p) {
	case 0:
		w.loggerOf(p.event).Error(nil, "Event dropped because the queue is full")
		return false
	case 1:
		// Only for the first event: adding the object again would cut its backoff short.
		w.queue.Add(keyOf(p.event))
	}
	return true
}

// work writes events until ctx ends. It pauses while the API server does not respond, so that the number of requests
// in an outage does not grow with the backlog.
func (w *Writer) work(ctx context.Context, queue workqueue.TypedRateLimitingInterface[objectKey]) {
	failures := 0
	for {
		key, shutDown := queue.Get()
		if shutDown || ctx.Err() != nil {
			return
		}
		if err := w.takeTurn(ctx, queue, key); !isOutage(err) {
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

// takeTurn makes one attempt for the oldest event of an object, and queues the object again if it has events left.
func (w *Writer) takeTurn(
	ctx context.Context, queue workqueue.TypedRateLimitingInterface[objectKey], key objectKey,
) error {
	defer queue.Done(key)
	for {
		p := w.backlog.oldest(key)
		err := loop.Guard(ctx, "events", func() error { return w.sender.write(ctx, p) })
		if !isOutage(err) {
			w.responses.Add(1)
		}
		if err != nil && (ctx.Err() != nil || w.shouldRetry(p, err)) {
			queue.AddRateLimited(key)
			return err
		}

		queue.Forget(key)
		left := w.backlog.removeOldest(key)
		if left == 0 {
			return err
		}
		// The result of a claim's first attempt shares this turn. In a mass failure, it would otherwise
		// wait until every other claim has been told that its attempt has begun.
		resultFollows := err == nil && p.isFirst && p.event.Reason == reasonProvisioning
		if !resultFollows {
			queue.Add(key)
			return err
		}
	}
}

// shouldRetry counts and logs a failed attempt. It counts only if the API server has responded to it, or to another one
// since the attempt before. So no event is dropped because the API server is unavailable.
func (w *Writer) shouldRetry(p *pending, err error) bool {
	logger := w.loggerOf(p.event)
	if apierr.Refused(err) {
		if apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
			logger = logger.V(5)
		}
		logger.Info("The API server rejected an event", "err", err)
		return false
	}
	if responses := w.responses.Load(); responses > p.responses {
		p.responses = responses
		p.tries++
	}
	if p.tries >= maxTries {
		logger.Error(err, "Event dropped after too many attempts", "tries", p.tries)
		return false
	}
	logger.V(2).Info("Cannot write event, retrying", "err", err, "tries", p.tries)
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
