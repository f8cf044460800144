package waits

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

func isExpanding(claim *corev1.PersistentVolumeClaim) bool {
	actual := claim.Status.Capacity.Storage()
	return !actual.IsZero() && actual.Cmp(*claim.Spec.Resources.Requests.Storage()) < 0
}

// expansion returns why the PVC is smaller than it requests, or the zero value if it isn't.
func (c *Cluster) expansion(claim *corev1.PersistentVolumeClaim) Wait {
	if !isExpanding(claim) {
		return Wait{}
	}
	byClaim, err := c.Events[wellknown.KindClaim].in(claim.Namespace)
	events := byClaim[claim.UID]
	failure := resizing.failure(events)
	failed := claimCondition(claim, corev1.PersistentVolumeClaimControllerResizeError, corev1.PersistentVolumeClaimNodeResizeError)
	onNode := claimCondition(claim, corev1.PersistentVolumeClaimFileSystemResizePending)
	running := claimCondition(claim, corev1.PersistentVolumeClaimResizing)

	if onNode != nil && failure != nil && !lastSeen(failure).After(onNode.LastTransitionTime.Time) {
		failure = nil
	}
	progress := string(claim.Status.AllocatedResourceStatuses[corev1.ResourceStorage])
	class := cmp.Or(c.Classes[volume.ClassName(claim)], &storagev1.StorageClass{})

	var w Wait
	switch {
	case failed != nil:
		w = wait(Failing, "", "fails: "+Quote(failed.Message))
	case failure != nil:
		w = wait(Failing, "", "fails: "+QuoteEvent(failure, c.Now))
	case strings.HasSuffix(progress, "Infeasible"):
		w = wait(Failing, "", "was rejected by the driver: "+progress)
	case onNode != nil:
		w = c.expansionOnNode(claim).notBefore(onNode.LastTransitionTime.Time)
	case err != nil:
		w = wait(Intended, "", "has not finished, and the cause is unknown: "+Unreadable("list events", err))
	case running != nil:
		w = wait(Transient, "", "is in progress").notBefore(running.LastTransitionTime.Time)
	case c.Classes != nil && !ptr.Deref(class.AllowVolumeExpansion, false): // A reserved PV is bound even if it is too small.
		return waitf(Intended, "", "its volume has %s instead of the requested %s, and no StorageClass allows its expansion",
			claim.Status.Capacity.Storage(), claim.Spec.Resources.Requests.Storage())
	default:
		w = wait(Transient, "", "has not begun: "+c.resizerAdvice(claim))
		w = w.notBefore(claim.CreationTimestamp.Time, lastSeen(cmp.Or(newestOf(events, resizeRequested), &corev1.Event{})))
	}
	w.Cause = fmt.Sprintf("its expansion from %s to %s %s", claim.Status.Capacity.Storage(), claim.Spec.Resources.Requests.Storage(), w.Cause)
	return w
}

func (c *Cluster) resizerAdvice(claim *corev1.PersistentVolumeClaim) string {
	// The name of a CSI driver has no slash.
	isCSI := !strings.Contains(volume.Provisioner(claim), "/")
	if pv := c.PVs[claim.Spec.VolumeName]; pv != nil {
		isCSI = locate.VolumeDriver(pv) != locate.NoDriver
	}
	if !isCSI {
		return "it is not a CSI volume, and most other provisioners cannot expand theirs"
	}
	return "check that the driver has a running external-resizer"
}

// expansionOnNode returns the wait of a PVC whose volume has grown, but whose file system hasn't.
func (c *Cluster) expansionOnNode(claim *corev1.PersistentVolumeClaim) Wait {
	w := wait(Intended, "", "finishes when a pod mounts the volume, so that the kubelet can resize the file system")
	for _, pod := range c.Pods.seen().using(claim) {
		if pod.Status.Phase != corev1.PodRunning {
			continue
		}

		own := filter(c.Events["Pod"].seen()[pod.UID], func(e *corev1.Event) bool { return volumeIn(e) == "" || volumeIn(e) == claim.Spec.VolumeName })
		if failure := resizing.failure(own); failure != nil {
			return waitf(Failing, "", "fails in pod %s: %s", pod.Name, QuoteEvent(failure, c.Now))
		}
		w = waitf(Transient, "", "is waiting for the kubelet to resize the file system: if the driver cannot do that online, restart pod %s", pod.Name)
	}
	return w
}

// modification returns why the PVC doesn't have its VolumeAttributesClass yet, or the zero value.
func modification(claim *corev1.PersistentVolumeClaim) Wait {
	status := claim.Status.ModifyVolumeStatus
	if status == nil {
		return Wait{}
	}

	lead := Quote(fmt.Sprintf("its change to VolumeAttributesClass %s is %s", status.TargetVolumeAttributesClassName, status.Status))
	if failed := claimCondition(claim, corev1.PersistentVolumeClaimVolumeModifyVolumeError); failed != nil {
		return wait(Failing, "", lead+": "+Quote(failed.Message))
	}
	if status.Status == corev1.PersistentVolumeClaimModifyVolumePending {
		lead += ": check that this class exists"
	}
	return wait(Intended, "", lead)
}

// claimCondition returns a true condition that has one of the types, or nil.
func claimCondition(claim *corev1.PersistentVolumeClaim, types ...corev1.PersistentVolumeClaimConditionType) *corev1.PersistentVolumeClaimCondition {
	for _, condition := range claim.Status.Conditions {
		if condition.Status == corev1.ConditionTrue && slices.Contains(types, condition.Type) {
			return &condition
		}
	}
	return nil
}
