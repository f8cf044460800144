package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// run writes events until ctx ends.
func (q *eventQueue) run(ctx context.Context) {
	for ctx.Err() == nil {
		o, event, wait := q.next(time.Now())
		if o == nil {
			q.waitForEvent(ctx, wait)
			continue
		}
		err := loop.Guard(ctx, "events", func() error { return q.write(ctx, o, event) })
		q.requeue(o, q.isDone(ctx, o, event, err))
		if q.pause > 0 {
			select {
			case <-time.After(q.pause):
			case <-ctx.Done():
			}
		}
	}
}

// waitForEvent returns when an event is added, after d unless that is zero, or when ctx ends.
func (q *eventQueue) waitForEvent(ctx context.Context, d time.Duration) {
	var due <-chan time.Time
	if d > 0 {
		due = time.After(d)
	}
	select {
	case <-q.added:
	case <-due:
	case <-ctx.Done():
	}
}

// isDone reports whether the event needs no other attempt after one that ended with err: it is written, refused, or was sent
// eventTries times. An attempt counts only if the API server has responded to it, or to another one since the attempt before.
// So no event is dropped because the API server is unavailable.
func (q *eventQueue) isDone(ctx context.Context, o *objectEvents, event *corev1.Event, err error) bool {
	if ctx.Err() != nil && err != nil {
		return false
	}
	_, panicked := errors.AsType[*loop.PanicError](err)
	_, responded := errors.AsType[*apierrors.StatusError](err)
	if err == nil || responded || panicked {
		q.responses++
		q.pause = 0
	} else {
		q.pause = min(max(2*q.pause, eventRetryStart), eventRetryMax)
	}
	if err == nil {
		return true
	}
	logger := klog.LoggerWithValues(klog.FromContext(ctx), "reason", event.Reason, "object", klog.KRef(event.InvolvedObject.Namespace, event.InvolvedObject.Name))
	if refused(err) {
		if apierrors.IsAlreadyExists(err) || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
			logger = logger.V(5)
		}
		logger.Info("API server refuses event", "err", err)
		return true
	}
	if q.responses > o.responses {
		o.tries++
	}
	o.responses = q.responses
	if o.tries >= eventTries {
		logger.Error(err, "Event dropped after too many attempts", "tries", o.tries)
		return true
	}
	o.backoff = min(max(2*o.backoff, eventRetryStart), eventRetryMax)
	o.due = time.Now().Add(o.backoff)
	logger.V(2).Info("Cannot write event, retrying", "err", err, "after", o.backoff)
	return false
}

// write sends the event, unless the correlator drops it because there are too many of its kind.
func (q *eventQueue) write(ctx context.Context, o *objectEvents, event *corev1.Event) error {
	if o.result == nil {
		result, err := q.correlator.EventCorrelate(event)
		if err != nil {
			klog.FromContext(ctx).Error(err, "Cannot correlate event with earlier ones", "reason", event.Reason)
		}
		o.result = result
	}
	if o.result.Skip || o.result.Event == nil {
		return nil
	}
	written, err := q.send(ctx, o.result)
	if err == nil {
		q.correlator.UpdateState(written)
	}
	return err
}

// send creates the event, or updates the existing one if it repeats.
func (q *eventQueue) send(ctx context.Context, result *record.EventCorrelateResult) (*corev1.Event, error) {
	events := q.client.CoreV1().Events(result.Event.Namespace)
	if result.Event.Count > 1 {
		written, err := events.PatchWithEventNamespaceWithContext(ctx, result.Event, result.Patch)
		if !apierrors.IsNotFound(err) {
			return written, err
		}
	}
	// It is the first one, or the existing one has expired.
	event := result.Event.DeepCopy()
	event.ResourceVersion = ""
	written, err := events.CreateWithEventNamespaceWithContext(ctx, event)
	if apierrors.IsAlreadyExists(err) {
		return q.incrementCount(ctx, event)
	}
	return written, err
}

// incrementCount updates an existing event that the correlator does not know, for example from before a restart. The right to
// read events is not granted, so it takes the old count from the response to a first patch. If the event expires meanwhile,
// the error is retriable.
func (q *eventQueue) incrementCount(ctx context.Context, event *corev1.Event) (*corev1.Event, error) {
	patch := func(change eventChange) (*corev1.Event, error) {
		body, err := json.Marshal(change)
		if err != nil {
			return nil, fmt.Errorf("encode event patch: %w", err)
		}
		written, err := q.client.CoreV1().Events(event.Namespace).PatchWithEventNamespaceWithContext(ctx, event, body)
		if apierrors.IsNotFound(err) {
			return nil, fmt.Errorf("event %s has expired: %s", event.Name, err.Error())
		}
		return written, err
	}
	existing, err := patch(eventChange{LastTimestamp: &event.LastTimestamp})
	if err != nil {
		return nil, err
	}
	return patch(eventChange{Count: existing.Count + 1})
}

// eventChange is a strategic merge patch of an event. It does not change fields with the zero value.
type eventChange struct {
	LastTimestamp *metav1.Time `json:"lastTimestamp,omitempty"`
	Count         int32        `json:"count,omitempty"`
}

// refused reports whether err is a response of the API server that makes retrying useless. Unauthorized is retriable, because
// the client reads the token again after the kubelet has rotated it.
func refused(err error) bool {
	if _, answered := errors.AsType[*apierrors.StatusError](err); !answered {
		return false
	}
	return !apierrors.IsTooManyRequests(err) && !apierrors.IsServiceUnavailable(err) && !apierrors.IsInternalError(err) &&
		!apierrors.IsServerTimeout(err) && !apierrors.IsTimeout(err) && !apierrors.IsUnauthorized(err)
}
