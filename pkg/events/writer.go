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
	// workers is the number of concurrent writes to the API server. During a burst of claims, the
	// client for events (see package cluster) lets each worker send only a few per second.
	workers = 16
	// maxTries is the number of failed attempts after which an event is dropped, as in client-go.
	maxTries = 12
	// retryStart and retryMax bound the backoff of an event, and the pause of a worker during an outage.
	retryStart = time.Second
	retryMax   = 10 * time.Second
)

// Writer writes events in the background, those of one object in order. It replaces client-go's
// broadcaster, in which one event that cannot be written blocks all others. Events are queued while
// the API server is unavailable, and are dropped after twelve failed attempts (see shouldRetry) or
// if the queue is full. A Writer is safe for concurrent use.
//
// As in client-go, repeats are counted, similar events are combined, and too many events on one
// object are dropped as spam. For the events of claims and PersistentVolumes, and for failures on
// Leases, two more rules apply: a new kind of event is exempt from the spam filter (see maxKinds),
// and all repeats share five writes per second.
type Writer struct {
	logger  klog.Logger
	sender  sender
	repeats *repeats
	backlog backlog
	// queue gives each object of the backlog to one worker at a time, to keep its events in order.
	queue workqueue.TypedInterface[objectKey]
	// responses counts the attempts that the API server has responded to. It also counts those that
	// panicked, and those that sent no request because the event was dropped as spam.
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
// have left the queue. If ctx ends first, the error wraps its cause.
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
		// The object is queued only for its first event. Adding it again would cut its backoff short.
		w.queue.Add(keyOf(p.event))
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

// takeTurn makes one attempt to write the oldest event of an object, and queues the object again if
// it has events left.
func (w *Writer) takeTurn(
	ctx context.Context, queue workqueue.TypedRateLimitingInterface[objectKey], key objectKey,
) error {
	defer queue.Done(key)
	for {
		oldest := w.backlog.oldest(key)
		err := loop.Guard(ctx, "events", func() error { return w.sender.write(ctx, oldest) })
		if !isOutage(err) {
			w.responses.Add(1)
		}
		if err != nil && (ctx.Err() != nil || w.shouldRetry(oldest, err)) {
			queue.AddRateLimited(key)
			return err
		}

		queue.Forget(key)
		left := w.backlog.removeOldest(key)
		if left == 0 {
			return err
		}
		// The result of a claim's first attempt is written in the same turn as its start. In a mass
		// failure, it would otherwise wait for the Provisioning event of every other claim.
		resultFollows := err == nil && oldest.isFirst && oldest.event.Reason == reasonProvisioning
		if !resultFollows {
			queue.Add(key)
			return err
		}
	}
}

// shouldRetry logs a failed attempt, and reports whether to try again. So that an outage of the API
// server doesn't use up maxTries, the attempt counts only if w.responses has grown since the
// event's previous one. Events that are dropped as spam make it grow even during an outage.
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
