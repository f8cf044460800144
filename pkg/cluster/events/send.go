package events

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

const (
	// correlatorCacheSize is the size of the caches of client-go's event correlator, which counts
	// repeated events and combines similar ones. It equals client-go's default.
	correlatorCacheSize = 4096
	// spamBurst and spamQPS limit the events of one object, source and type, as in client-go.
	spamBurst = 25
	spamQPS   = 1.0 / 300
)

// sender turns an event into requests to the API server. It may be used concurrently.
type sender struct {
	client     kubernetes.Interface
	correlator *record.EventCorrelator
	spam       *record.EventSourceObjectSpamFilter
}

// newCorrelator returns client-go's correlator. To save memory, its keys for similar events are hashes.
func newCorrelator() *record.EventCorrelator {
	return record.NewEventCorrelatorWithOptions(record.CorrelatorOptions{
		LRUCacheSize: correlatorCacheSize,
		KeyFunc: func(event *corev1.Event) (aggregate, local string) {
			aggregate, local = record.EventAggregatorByReasonFunc(event)
			return hashed(aggregate), hashed(local)
		},
		MessageFunc: func(event *corev1.Event) string {
			return fitMessage(record.EventAggregatorByReasonMessageFunc(event))
		},
		// The correlator's own spam filter allows no exceptions, so these settings turn it off.
		SpamKeyFunc: func(*corev1.Event) string { return "" },
		BurstSize:   math.MaxInt32,
		QPS:         math.MaxInt32,
	})
}

func newSpamFilter() *record.EventSourceObjectSpamFilter {
	key := func(event *corev1.Event) string {
		object := &event.InvolvedObject
		parts := []string{
			event.Source.Component, event.Type, object.Kind, object.Namespace, object.Name, string(object.UID),
		}
		return hashed(strings.Join(parts, "\x00"))
	}
	return record.NewEventSourceObjectSpamFilter(correlatorCacheSize, spamBurst, spamQPS, clock.RealClock{}, key)
}

func hashed(key string) string {
	sum := sha256.Sum256([]byte(key))
	return string(sum[:16])
}

// isSpam reports whether the event is to be dropped because its object has too many. It must be
// called before write.
func (s sender) isSpam(ctx context.Context, pending *pendingEvent) bool {
	// The last event of a claim bypasses the correlator, which would keep a kilobyte for each of them,
	// and evict the events that do repeat.
	if pending.event.Reason == wellknown.EventProvisioningSucceeded || isIrreplaceableReport(pending.event) {
		return false // These events bypass the correlator and the spam filter.
	}
	if pending.correlated == nil {
		pending.correlated = s.correlate(ctx, pending)
	}
	return pending.correlated.Skip
}

// write sends the event.
func (s sender) write(ctx context.Context, pending *pendingEvent) error {
	if pending.correlated == nil {
		// An event that has bypassed the correlator stands for no earlier repeats.
		_, err := s.send(ctx, &record.EventCorrelateResult{Event: pending.event}, 0)
		return err
	}

	written, err := s.send(ctx, pending.correlated, pending.replaced)
	if err == nil {
		s.correlator.UpdateState(written)
	}
	return err
}

// isIrreplaceableReport reports whether the event must be neither combined nor dropped as spam. A
// report is a warning that a volume may be left behind. If a PVC is deleted with its namespace, the
// report exists only as an event on a Lease or on the sidecar's pod. Those objects also get events
// about other PVCs, which must not replace the report.
func isIrreplaceableReport(event *corev1.Event) bool {
	// The pod also gets copies of the reports on PersistentVolumes. There can be thousands of
	// those, so the pod's events count only if they are about provisioning.
	isProvisioningFailureOnPod := event.InvolvedObject.Kind == "Pod" && event.Reason == wellknown.EventProvisioningFailed
	if event.InvolvedObject.Kind != "Lease" && !isProvisioningFailureOnPod {
		return false
	}
	_, isReport := provisioning.ParseReportNotice(event.Message)
	return isReport
}

// correlate counts the event, combines it with similar ones, and decides whether it is skipped as spam.
func (s sender) correlate(ctx context.Context, pending *pendingEvent) *record.EventCorrelateResult {
	result, err := s.correlator.EventCorrelate(pending.event)
	if err != nil {
		klog.FromContext(ctx).Error(err, "Cannot correlate event with earlier ones", "reason", pending.event.Reason)
	}

	// client-go gives a combined event its own name, which lacks our sortPrefixOf. Rename the event.
	if isCombined := result.Event.Message != pending.event.Message; isCombined {
		result.Event.Name = eventName(result.Event, result.Event.Name)
	}

	isOverLimit := s.spam.Filter(pending.event)
	result.Skip = isOverLimit && !pending.spamExempt
	return result
}

// send creates the event, or updates the existing one if it is a repeat. replaced is the number of
// earlier repeats that were never sent, and is added to the count.
func (s sender) send(ctx context.Context, result *record.EventCorrelateResult, replaced int32) (*corev1.Event, error) {
	event := new(*result.Event)
	event.Count += replaced
	if isRepeat := result.Event.Count > 1; isRepeat {
		written, err := s.patch(ctx, event,
			eventChange{LastTimestamp: &event.LastTimestamp, Count: event.Count, Message: event.Message})
		if !apierrors.IsNotFound(err) {
			return written, err
		}
	}

	// This is the first such event, or the existing one has expired.
	event.ResourceVersion = ""
	written, err := s.client.CoreV1().Events(event.Namespace).CreateWithEventNamespaceWithContext(ctx, event)
	if apierrors.IsAlreadyExists(err) {
		return s.incrementCount(ctx, event, 1+replaced)
	}
	return written, err
}

func (s sender) patch(ctx context.Context, event *corev1.Event, change eventChange) (*corev1.Event, error) {
	body, err := json.Marshal(change)
	if err != nil {
		return nil, fmt.Errorf("encode event patch: %w", err)
	}
	return s.client.CoreV1().Events(event.Namespace).PatchWithEventNamespaceWithContext(ctx, event, body)
}

// incrementCount updates an existing event that the correlator does not know, for example from
// before a restart. If the event expires meanwhile, the error is retriable.
func (s sender) incrementCount(ctx context.Context, event *corev1.Event, by int32) (*corev1.Event, error) {
	patch := func(change eventChange) (*corev1.Event, error) {
		written, err := s.patch(ctx, event, change)
		if apierrors.IsNotFound(err) {
			// The error isn't wrapped, because the Writer would give up on NotFound.
			return nil, fmt.Errorf("event %s has expired: %s", event.Name, err.Error())
		}
		return written, err
	}

	// The sidecar has no permission to read events, so the old count comes from a first patch.
	existing, err := patch(eventChange{LastTimestamp: &event.LastTimestamp})
	if err != nil {
		return nil, err
	}
	return patch(eventChange{Count: existing.Count + by})
}

// eventChange is a strategic merge patch of an event. Fields with the zero value are left unchanged.
type eventChange struct {
	LastTimestamp *metav1.Time `json:"lastTimestamp,omitempty"`
	Count         int32        `json:"count,omitempty"`
	Message       string       `json:"message,omitempty"`
}
