package waits

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// This file decides which events still apply. An event stays for about an hour, so its cause may
// have ended long before a command reads it.

// step is something that another component does for a pod or its volume, as its events show it.
type step struct {
	// failedReasons are the reasons of the events that report a failure of the step.
	failedReasons []string
	// doneReasons are the reasons of the events that show that the step is over.
	doneReasons []string
}

var (
	// createStep is the creation of a pod or a PVC by a controller.
	createStep = step{
		failedReasons: []string{"FailedCreate", "FailedBinding"},
		doneReasons:   []string{"SuccessfulCreate"},
	}
	attachStep = step{
		failedReasons: []string{"FailedAttachVolume"},
		doneReasons:   []string{"SuccessfulAttachVolume"},
	}
	mountStep = step{
		failedReasons: []string{"FailedMount", "FailedMapVolume", "VolumePermissionChangeInProgress"},
		// The kubelet records no event for a successful mount, but these events come after it.
		doneReasons: []string{"FailedCreatePodSandBox", "Pulling", "Pulled"},
	}
	resizeStep = step{
		failedReasons: []string{"VolumeResizeFailed", "FileSystemResizeFailed"},
		doneReasons:   []string{"VolumeResizeSuccessful", "FileSystemResizeRequired", "FileSystemResizeSuccessful"},
	}
)

// reasonExternalExpanding is the reason of the event with which Kubernetes hands a PVC to the
// resizer.
const reasonExternalExpanding = "ExternalExpanding"

// isFailure reports whether the event is about a failure of the step.
func (s step) isFailure(event *corev1.Event) bool {
	return slices.Contains(s.failedReasons, event.Reason)
}

// currentFailure returns the newest failure of the step. It returns nil if there is none, or if the
// step has ended since.
func (s step) currentFailure(events []*corev1.Event) *corev1.Event {
	failure := newestEvent(events, s.failedReasons...)
	done := newestEvent(events, s.doneReasons...)
	if failure == nil || done == nil || lastSeen(failure).After(lastSeen(done)) {
		return failure
	}
	return nil
}

// NeedsEvent reports whether the event is worth keeping in Cluster.Events.
func (c *Cluster) NeedsEvent(event *corev1.Event) bool {
	if object := event.InvolvedObject; object.Kind == wellknown.KindClaim {
		claim, isMissing := c.findClaim(object.Namespace, object.Name)
		isHealthy := claim != nil && !c.Concerns(claim)
		return !isMissing && !isHealthy
	}

	// FailedScheduling isn't needed, because the scheduler's current message is in the pod's
	// condition, or else in Cluster.SchedulingEvents.
	if event.Type == corev1.EventTypeWarning && event.Reason != "FailedScheduling" {
		return true
	}
	return slices.ContainsFunc([]step{createStep, attachStep, mountStep, resizeStep}, func(s step) bool {
		return s.isFailure(event) || slices.Contains(s.doneReasons, event.Reason)
	})
}

// IsSuperseded reports whether the state of the PVC says more than this Warning about it, which may
// have outlived its cause.
func IsSuperseded(event *corev1.Event, claim *corev1.PersistentVolumeClaim) bool {
	isAboutResize := event.Reason == reasonExternalExpanding || resizeStep.isFailure(event)
	isFromBeforeBinding := event.Source.Component == pvController && claim.Status.Phase == corev1.ClaimBound
	// Kubernetes warns of lost data even if only the PersistentVolume object is gone, or if the PVC
	// has never had a volume.
	isFalseAlarm := event.Reason == "ClaimLost"
	return isAboutResize || isFromBeforeBinding || isFalseAlarm
}

// eventsShowWaitForPod reports whether kube-controller-manager has announced that a PVC is waiting
// for a pod, and has recorded no Warning since.
func eventsShowWaitForPod(events []*corev1.Event) bool {
	announcement := newestEvent(events, "WaitForFirstConsumer", "WaitForPodScheduled")
	if announcement == nil {
		return false
	}
	return !slices.ContainsFunc(events, func(event *corev1.Event) bool {
		isControllerWarning := event.Source.Component == pvController && event.Type == corev1.EventTypeWarning
		return isControllerWarning && lastSeen(event).After(lastSeen(announcement))
	})
}

// podEvents returns the events of the pod, as far as they could be read.
func (c *Cluster) podEvents(pod *corev1.Pod) []*corev1.Event {
	return c.Events["Pod"].bestEffort()[pod.UID]
}

// newestEvent returns the newest event that has one of the reasons, or nil. Of events with the same
// time, the last in the list wins.
func newestEvent(events []*corev1.Event, reasons ...string) *corev1.Event {
	var newest *corev1.Event
	for _, event := range events {
		if !slices.Contains(reasons, event.Reason) {
			continue
		}
		if newest == nil || !lastSeen(event).Before(lastSeen(newest)) {
			newest = event
		}
	}
	return newest
}

// eventsMentioning returns the events whose message contains the name as a whole word.
func eventsMentioning(events []*corev1.Event, name string) []*corev1.Event {
	return lists.Filter(events, func(event *corev1.Event) bool { return mentions(event.Message, name) })
}

// lastSeen returns when the event last occurred. The two Event APIs have different fields for that.
func lastSeen(event *corev1.Event) time.Time {
	switch {
	case event.Series != nil:
		return event.Series.LastObservedTime.Time
	case event.LastTimestamp.IsZero():
		return event.EventTime.Time
	}
	return event.LastTimestamp.Time
}
