package waits

import (
	"regexp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file finds the last failure to provision or delete a volume among the events of an object.

// pvController is the source of kube-controller-manager's events about PVCs and PersistentVolumes.
const pvController = "persistentvolume-controller"

// Failure is a Warning about provisioning or deletion. The command explain prints it, so the names
// of its JSON fields are API.
type Failure struct {
	Reason  string `json:"reason"`
	Message string `json:"message"`
	// Count is how often the Warning has occurred.
	Count int32 `json:"count"`
	// Last is when the Warning last occurred.
	Last time.Time `json:"last"`
}

func newFailure(event *corev1.Event) *Failure {
	count := max(1, event.Count)
	if event.Series != nil {
		count = event.Series.Count
	}
	return &Failure{Reason: event.Reason, Message: event.Message, Count: count, Last: lastSeen(event)}
}

// OfAttempt reports whether f, which may be nil, is about a failed attempt.
func (f *Failure) OfAttempt() bool {
	return f != nil && kindOfWarning(f.Reason) == failedAttempt
}

// needsChangeRegexp matches the sidecar's own messages about failures that a retry alone can't cure.
var needsChangeRegexp = regexp.MustCompile(anyOf(
	hint.SourceError+".*"+anyOf(
		hint.SourceNotFound, hint.SourceDeleted, hint.SourceHandledBy, hint.SourceVolumeMode, hint.SourceModeModified),
	hint.NotGranted, hint.LacksCapability, hint.SelectorUnsupported))

// anyOf returns a regular expression that matches each of the patterns.
func anyOf(patterns ...string) string { return "(" + strings.Join(patterns, "|") + ")" }

// NeedsChange reports whether f, which may be nil, lasts until an object or the driver changes. It
// is for callers that can't run the sidecar's checks, and decides only which advice they give.
func (f *Failure) NeedsChange() bool {
	return f != nil && needsChangeRegexp.MatchString(f.Message)
}

// Of returns f, which is the failure of a PVC, if it belongs to the recorded operation. Otherwise it
// returns nil.
func (f *Failure) Of(record operations.Record) *Failure {
	if !f.OfAttempt() {
		return nil
	}

	// An operation is open once one of its calls has ended without a final answer. Until then, a
	// failure from before its start belongs to an earlier operation.
	start := record.Since().Truncate(time.Second) // The times of events have whole seconds.
	if !record.Operation.Progress.Open && f.Last.Before(start) {
		return nil
	}
	return f
}

// LastFailure returns the newest failed attempt among the events of an object, or else the sidecar's
// newest other Warning, or else nil. It is for objects that kube-controller-manager has handed over
// to the sidecar.
func LastFailure(events []*corev1.Event) *Failure {
	return mostRelevantFailure(withoutControllerFailures(events))
}

// LastFailure is like the function LastFailure, but is for a PVC, which kube-controller-manager may
// not have handed over to the sidecar yet.
func (f ClaimFacts) LastFailure() *Failure {
	if AwaitsVelero(f.Claim) {
		return nil // The sidecar rejects the PVC's selector, which is what Velero intends.
	}

	// kube-controller-manager runs an in-tree plugin itself, unless that has been migrated to CSI.
	provisioner := volume.Provisioner(f.Claim)
	isMigrated := f.Claim.Annotations[wellknown.AnnMigratedTo] != ""
	isInTree := strings.HasPrefix(provisioner, "kubernetes.io/") && !isMigrated
	isHandedOver := provisioner != "" && !isInTree

	events := f.Events
	if f.AwaitsPod() || isHandedOver {
		events = withoutControllerFailures(events)
	}
	return f.Cluster.OnNode(mostRelevantFailure(events), volume.SelectedNode(f.Claim))
}

// withoutControllerFailures drops the ProvisioningFailed events of kube-controller-manager, which are
// outdated once it has done its part. It uses the same reason as the sidecar, most often because a
// PVC was created before its class, and such an event outlives its cause.
func withoutControllerFailures(events []*corev1.Event) []*corev1.Event {
	return lists.Filter(events, func(event *corev1.Event) bool {
		return event.Source.Component != pvController || event.Reason != wellknown.EventProvisioningFailed
	})
}

// mostRelevantFailure returns the newest failed attempt, or else the newest other Warning about
// provisioning or deletion, or else nil.
func mostRelevantFailure(events []*corev1.Event) *Failure {
	var best *Failure
	for _, event := range events {
		if event.Type != corev1.EventTypeWarning || IsForeign(event) || IsAdvisory(event) {
			continue
		}
		if failure := newFailure(event); best == nil || failure.outranks(best) {
			best = failure
		}
	}
	return best
}

// outranks reports whether f is more relevant than other. A failed attempt outranks any other
// Warning. Otherwise the newer failure wins.
func (f *Failure) outranks(other *Failure) bool {
	if f.OfAttempt() != other.OfAttempt() {
		return f.OfAttempt()
	}
	return f.Last.After(other.Last)
}
