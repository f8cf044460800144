package waits

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// step is something that another component does for a pod or its volume. It has the reasons of the
// events that report its failure, and of those that show that it is over.
type step struct{ failed, over []string }

var (
	creating  = step{failed: []string{"FailedCreate", "FailedBinding"}, over: []string{"SuccessfulCreate"}}
	attaching = step{failed: []string{"FailedAttachVolume"}, over: []string{"SuccessfulAttachVolume"}}
	// The kubelet has no event for a successful mount, but these steps follow it.
	mounting = step{
		failed: []string{"FailedMount", "FailedMapVolume", "VolumePermissionChangeInProgress"},
		over:   []string{"FailedCreatePodSandBox", "Pulling", "Pulled"},
	}
	resizing = step{
		failed: []string{"VolumeResizeFailed", "FileSystemResizeFailed"},
		over:   []string{"VolumeResizeSuccessful", "FileSystemResizeRequired", "FileSystemResizeSuccessful"},
	}
)

// resizeRequested is the reason of the event with which Kubernetes hands a PVC to the resizer.
const resizeRequested = "ExternalExpanding"

// NeedsEvent reports whether the event is worth keeping in Events.
func (c *Cluster) NeedsEvent(event *corev1.Event) bool {
	if object := event.InvolvedObject; object.Kind == wellknown.KindClaim {
		claim, isMissing := c.claim(object.Namespace, object.Name)
		isHealthy := claim != nil && !c.Concerns(claim)
		return !isMissing && !isHealthy
	}
	// The scheduler's current message is in the pod's condition, or else in SchedulingEvents.
	isWarning := event.Type == corev1.EventTypeWarning && event.Reason != "FailedScheduling"
	return isWarning || slices.ContainsFunc([]step{creating, attaching, mounting, resizing}, func(s step) bool {
		return slices.Contains(s.failed, event.Reason) || slices.Contains(s.over, event.Reason)
	})
}

// IsSuperseded reports whether the state of the PVC tells more than this Warning about it, which
// may have outlived its cause.
func IsSuperseded(event *corev1.Event, claim *corev1.PersistentVolumeClaim) bool {
	isAboutResize := event.Reason == resizeRequested || slices.Contains(resizing.failed, event.Reason)
	isBinderDone := event.Source.Component == pvController && claim.Status.Phase == corev1.ClaimBound
	// Kubernetes warns of lost data even if only the PersistentVolume is gone, or the PVC has never had one.
	isFalseAlarm := event.Reason == "ClaimLost"
	return isAboutResize || isBinderDone || isFalseAlarm
}

// failure returns the newest failure of the step, or nil if there is none or the step has ended since.
func (s step) failure(events []*corev1.Event) *corev1.Event {
	failed := newestOf(events, s.failed...)
	over := newestOf(events, s.over...)
	if failed == nil || over == nil || lastSeen(failed).After(lastSeen(over)) {
		return failed
	}
	return nil
}

// newestOf returns the newest event that has one of the reasons, or nil.
func newestOf(events []*corev1.Event, reasons ...string) (newest *corev1.Event) {
	for _, event := range events {
		isNewer := newest == nil || !lastSeen(event).Before(lastSeen(newest))
		if isNewer && slices.Contains(reasons, event.Reason) {
			newest = event
		}
	}
	return newest
}
