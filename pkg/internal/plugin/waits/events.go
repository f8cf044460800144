package waits

import (
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

var (
	// attemptReasons are those of the warnings that report a failed attempt to provision or delete a volume.
	attemptReasons = []string{"ProvisioningFailed", "ProvisioningCleanupFailed", "VolumeFailedDelete", "DriverNotConnected"}
	// otherReasons are those of the sidecar's other warnings.
	otherReasons = []string{
		"OperationNotRecorded", "OperationNotReplayed", "OperationForgotten", "NodeGone", "NodeWithoutDriver",
		"VolumeKept", "VolumeUnreachable", "VolumeNotRebound", "EarlierVolumeKept",
	}
)

// IsForeign reports whether a warning is not about the provisioning or deletion of its object, like that of a policy engine.
func IsForeign(event *corev1.Event) bool {
	return event.Type == corev1.EventTypeWarning && !slices.Contains(attemptReasons, event.Reason) && !slices.Contains(otherReasons, event.Reason)
}

// Failure is a warning about provisioning or deletion. explain prints it, so its names are API.
type Failure struct {
	Reason  string    `json:"reason"`
	Message string    `json:"message"`
	Count   int32     `json:"count"`
	Last    time.Time `json:"last"`
}

// OfAttempt reports whether f, which may be nil, is about a failed attempt.
func (f *Failure) OfAttempt() bool { return f != nil && slices.Contains(attemptReasons, f.Reason) }

// needsChange matches the sidecar's own messages about failures that a mere retry can't cure.
var needsChange = regexp.MustCompile(`error getting handle for DataSource.*(not found|being deleted|handled by|volume mode|modifies the mode)|` +
	`by any ReferenceGrant|lacks the capability|claim selector is not supported`)

// NeedsChange reports whether f, which may be nil, lasts until an object or the driver changes. It
// is for callers that can't run the sidecar's checks, and decides only which advice they give.
func (f *Failure) NeedsChange() bool {
	return f != nil && needsChange.MatchString(f.Message)
}

// Of returns f, a failure of a claim, if it is that of a recorded operation, else nil. Until a call of the operation
// has failed, the failures from before its start are those of earlier operations.
func (f *Failure) Of(record operations.Record) *Failure {
	if !f.OfAttempt() {
		return nil
	}
	if !record.Operation.Progress.Open && f.Last.Before(record.Since().Truncate(time.Second)) { // Events have whole seconds.
		return nil
	}
	return f
}

// LastFailure returns the newest failed attempt among the events of an object, else the sidecar's newest other warning,
// else nil. It is for objects that kube-controller-manager has handed over to the sidecar.
func LastFailure(events []*corev1.Event) *Failure { return lastFailure(events, true) }

// LastFailure is the function of that name for a claim, which may not be handed over yet.
func (f ClaimFacts) LastFailure() *Failure {
	if AwaitsVelero(f.Claim) { // The sidecar rejects the selector, which is what Velero intends.
		return nil
	}
	provisioner := volume.Provisioner(f.Claim)
	// kube-controller-manager runs in-tree plugins itself.
	inTree := strings.HasPrefix(provisioner, "kubernetes.io/") && f.Claim.Annotations[wellknown.AnnMigratedTo] == ""
	isHandedOver := provisioner != "" && !inTree
	return f.Cluster.OnNode(lastFailure(f.Events, f.AwaitsPod() || isHandedOver), volume.SelectedNode(f.Claim))
}

const pvController = "persistentvolume-controller"

// lastFailure leaves out the failures of kube-controller-manager once that has done its part. It warns with the reason
// that sidecars use, most often because a claim came before its class, and the event outlives its cause.
func lastFailure(events []*corev1.Event, controllerIsDone bool) (newest *Failure) {
	for _, event := range events {
		outdated := controllerIsDone && event.Source.Component == pvController && event.Reason == "ProvisioningFailed"
		if event.Type != corev1.EventTypeWarning || IsForeign(event) || outdated {
			continue
		}
		f := &Failure{Reason: event.Reason, Message: event.Message, Count: max(1, event.Count), Last: lastSeen(event)}
		if event.Series != nil {
			f.Count = event.Series.Count
		}
		switch {
		case newest == nil, f.OfAttempt() && !newest.OfAttempt():
			newest = f
		case f.OfAttempt() == newest.OfAttempt() && f.Last.After(newest.Last):
			newest = f
		}
	}
	return newest
}

// saysWaitsForPod reports whether the last word of kube-controller-manager on a claim is that it waits for a pod.
func saysWaitsForPod(events []*corev1.Event) bool {
	isWait := func(e *corev1.Event) bool {
		return e.Reason == "WaitForFirstConsumer" || e.Reason == "WaitForPodScheduled"
	}
	return slices.ContainsFunc(events, func(wait *corev1.Event) bool {
		return isWait(wait) && !slices.ContainsFunc(events, func(e *corev1.Event) bool {
			return e.Source.Component == pvController && e.Type == corev1.EventTypeWarning && lastSeen(e).After(lastSeen(wait))
		})
	})
}

func lastSeen(event *corev1.Event) time.Time {
	switch {
	case event.Series != nil:
		return event.Series.LastObservedTime.Time
	case event.LastTimestamp.IsZero():
		return event.EventTime.Time
	}
	return event.LastTimestamp.Time
}
