package waits

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file explains why a bound PVC has not got the size or the VolumeAttributesClass that it
// requests. The external-resizer is responsible for both.

// isExpanding reports whether the PVC has a volume that is smaller than it requests.
func isExpanding(claim *corev1.PersistentVolumeClaim) bool {
	actual := claim.Status.Capacity.Storage()
	return !actual.IsZero() && actual.Cmp(*claim.Spec.Resources.Requests.Storage()) < 0
}

// waitForExpansion returns why the PVC is smaller than it requests, or the zero value if it isn't.
func (c *Cluster) waitForExpansion(claim *corev1.PersistentVolumeClaim) Wait {
	if !isExpanding(claim) {
		return Wait{}
	}

	actual := claim.Status.Capacity.Storage()
	requested := claim.Spec.Resources.Requests.Storage()
	byClaim, eventsErr := c.Events[wellknown.KindClaim].get(claim.Namespace)
	events := byClaim[claim.UID]
	failure := describeExpansionFailure(claim, events, c.Now)
	pendingOnNode := claimCondition(claim, corev1.PersistentVolumeClaimFileSystemResizePending)
	resizing := claimCondition(claim, corev1.PersistentVolumeClaimResizing)

	// Each cause continues the words "its expansion from 1Gi to 2Gi".
	var w Wait
	switch {
	case failure != "":
		w = newWait(Failing, "", failure)
	case pendingOnNode != nil:
		w = c.waitForFileSystemResize(claim).notBefore(pendingOnNode.LastTransitionTime.Time)
	case eventsErr != nil:
		w = newWait(Intended, "", "has not finished, and the cause is unknown: "+Unreadable("list events", eventsErr))
	case resizing != nil:
		w = newWait(Transient, "", "is in progress").notBefore(resizing.LastTransitionTime.Time)
	case c.isExpansionDisallowed(claim):
		// This need not be an expansion: Kubernetes binds a reserved volume even if it is too
		// small.
		return newWaitf(Intended, "",
			"its volume has %s instead of the requested %s, and no StorageClass allows its expansion",
			actual, requested)
	default:
		w = newWait(Transient, "", "has not begun: "+c.resizerAdvice(claim)).notBefore(claim.CreationTimestamp.Time)
		if handOver := newestEvent(events, reasonExternalExpanding); handOver != nil {
			w = w.notBefore(lastSeen(handOver))
		}
	}
	w.Cause = fmt.Sprintf("its expansion from %s to %s %s", actual, requested, w.Cause)
	return w
}

// describeExpansionFailure says why the expansion fails, in a clause without a subject. It returns ""
// if neither the PVC's status nor its events show a current failure.
func describeExpansionFailure(claim *corev1.PersistentVolumeClaim, events []*corev1.Event, now time.Time) string {
	failed := claimCondition(claim,
		corev1.PersistentVolumeClaimControllerResizeError, corev1.PersistentVolumeClaimNodeResizeError)
	if failed != nil {
		return "fails: " + Quote(failed.Message)
	}

	if event := resizeStep.currentFailure(events); event != nil {
		// Once the volume has grown and only its file system remains, an earlier failure is outdated.
		pendingOnNode := claimCondition(claim, corev1.PersistentVolumeClaimFileSystemResizePending)
		if pendingOnNode == nil || lastSeen(event).After(pendingOnNode.LastTransitionTime.Time) {
			return "fails: " + QuoteEvent(event, now)
		}
	}

	status := string(claim.Status.AllocatedResourceStatuses[corev1.ResourceStorage])
	if strings.HasSuffix(status, "Infeasible") {
		return "was rejected by the driver: " + status
	}
	return ""
}

// isExpansionDisallowed reports whether the PVC is known to have no class that allows expansion.
func (c *Cluster) isExpansionDisallowed(claim *corev1.PersistentVolumeClaim) bool {
	if c.Classes == nil {
		return false
	}
	class := c.Classes[volume.ClassName(claim)]
	return class == nil || !ptr.Deref(class.AllowVolumeExpansion, false)
}

// resizerAdvice says what to check if no resizer has begun the expansion.
func (c *Cluster) resizerAdvice(claim *corev1.PersistentVolumeClaim) string {
	// The PersistentVolume is the better evidence. Without it, the provisioner's name has to do: the
	// name of a CSI driver has no slash.
	isCSI := !strings.Contains(volume.Provisioner(claim), "/")
	if pv := c.PVs[claim.Spec.VolumeName]; pv != nil {
		isCSI = locate.VolumeDriver(pv) != locate.NoDriver
	}

	if !isCSI {
		return "it is not a CSI volume, and most other provisioners cannot expand theirs"
	}
	return "check that the driver has a running external-resizer"
}

// waitForFileSystemResize returns the wait of a PVC whose volume has grown, but whose file system
// hasn't. The cause is a clause without a subject.
func (c *Cluster) waitForFileSystemResize(claim *corev1.PersistentVolumeClaim) Wait {
	mayBeAboutVolume := func(event *corev1.Event) bool {
		name := volumeNameIn(event)
		return name == "" || name == claim.Spec.VolumeName
	}

	w := newWait(Intended, "", "finishes when a pod mounts the volume, so that the kubelet can resize the file system")
	for _, pod := range c.Pods.bestEffort().using(claim) {
		if pod.Status.Phase != corev1.PodRunning {
			continue
		}
		if failure := resizeStep.currentFailure(lists.Filter(c.podEvents(pod), mayBeAboutVolume)); failure != nil {
			return newWaitf(Failing, "", "fails in pod %s: %s", pod.Name, QuoteEvent(failure, c.Now))
		}
		w = newWaitf(Transient, "", "is waiting for the kubelet to resize the file system: "+
			"if the driver cannot do that online, restart pod %s", pod.Name)
	}
	return w
}

// waitForModification returns why the PVC doesn't have its VolumeAttributesClass yet, or the zero
// value if no change is pending.
func waitForModification(claim *corev1.PersistentVolumeClaim) Wait {
	status := claim.Status.ModifyVolumeStatus
	if status == nil {
		return Wait{}
	}

	cause := Quote(fmt.Sprintf("its change to VolumeAttributesClass %s is %s",
		status.TargetVolumeAttributesClassName, status.Status))
	if failed := claimCondition(claim, corev1.PersistentVolumeClaimVolumeModifyVolumeError); failed != nil {
		return newWait(Failing, "", cause+": "+Quote(failed.Message))
	}
	if status.Status == corev1.PersistentVolumeClaimModifyVolumePending {
		cause += ": check that this class exists"
	}
	return newWait(Intended, "", cause)
}

// claimCondition returns the PVC's first true condition that has one of the types, or nil.
func claimCondition(
	claim *corev1.PersistentVolumeClaim,
	conditionTypes ...corev1.PersistentVolumeClaimConditionType,
) *corev1.PersistentVolumeClaimCondition {
	for _, condition := range claim.Status.Conditions {
		if condition.Status == corev1.ConditionTrue && slices.Contains(conditionTypes, condition.Type) {
			return &condition
		}
	}
	return nil
}
