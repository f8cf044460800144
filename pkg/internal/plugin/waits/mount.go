package waits

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// onNode returns why a pod that has a node isn't working: first the state, and then its Warnings.
func (u use) onNode() Wait {
	node := u.pod.Spec.NodeName
	lead := fmt.Sprintf("pod %s %s on node %s", u.pod.Name, symptom(u.pod), node)
	if u.pod.DeletionTimestamp != nil {
		return wait(Transient, "", lead+": "+u.termination())
	}
	if fault := u.nodeFault(node); fault != "" && !awaitsStart(u.pod) { // Nobody updates the state of its containers.
		return wait(Transient, "", lead+": "+u.withWarnings(fault))
	}

	state, logs := containerState(u.pod)
	_, hasPassedVolumes := mountedAt(u.pod)
	if u.pod.Status.Phase == corev1.PodFailed {
		return wait(Intended, "", clauses(lead, u.withWarnings(clauses(Quote(u.pod.Status.Message), state)), logs))
	}
	if why := u.unreachable(u.pod, u.pv); why != "" && awaitsStart(u.pod) && !hasPassedVolumes {
		return wait(Transient, ReasonNoNodeForVolume, lead+": the volume "+why)
	}
	if u.isMounted(u.pod) {
		return wait(Intended, "", clauses(lead+", although its volumes are mounted", u.withWarnings(state), logs))
	}
	return wait(Transient, "", lead+": "+cmp.Or(u.withWarnings(clauses(u.volumeState(), u.nodeFault(node))), noWarning))
}

// termination says why the deleted pod is still there.
func (u use) termination() string {
	state := u.lingering(u.pod)
	if state == failingUnmount { // A drain may have evicted the node plugin first.
		state = clauses(state, u.missingPlugin())
	}
	if left := u.pod.DeletionTimestamp.Sub(u.Now); left > 0 && !workload.HasEnded(u.pod) && u.nodeFault(u.pod.Spec.NodeName) == "" {
		stopping := "its containers have not stopped, for example because of a preStop hook, and its grace period ends in "
		return u.withWarnings(clauses(stopping+duration.HumanDuration(left), state))
	}
	if hasRunningContainer(u.pod) {
		return cmp.Or(u.withWarnings(state), "its containers have not stopped")
	}
	return cmp.Or(u.withWarnings(state), failingUnmount)
}

const noWarning = "it has no current Warning"

func symptom(pod *corev1.Pod) string {
	switch {
	case pod.DeletionTimestamp != nil:
		return "is still Terminating"
	case pod.Status.Phase == corev1.PodFailed:
		return "has failed"
	case awaitsStart(pod):
		return "has not started"
	}
	return "is not ready"
}

// volumeState says what the state of objects shows to keep this volume from the pod, or returns "".
func (u use) volumeState() string {
	return clauses(cmp.Or(u.wrongMode(), u.attachment()), u.missingPlugin())
}

// wrongMode says if the pod uses a block volume as a file system, or the other way round.
func (u use) wrongMode() string {
	isBlock := ptr.Deref(u.pvc.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock
	switch {
	case isBlock && hasMount(u.pod, u.pvc.Name):
		return "the PVC has the volumeMode Block, but the pod lists it under volumeMounts instead of volumeDevices"
	case !isBlock && hasDevice(u.pod, u.pvc.Name):
		return "the PVC has the volumeMode Filesystem, but the pod lists it under volumeDevices instead of volumeMounts"
	}
	return ""
}

// attachment returns why the VolumeAttachments keep the volume from the pod's node, or "".
func (u use) attachment() string {
	var here, elsewhere string
	for _, a := range u.Attachments.seen()[u.pvc.Spec.VolumeName] {
		switch {
		case a.Spec.NodeName != u.pod.Spec.NodeName:
			if u.isExclusive() {
				holders := u.holders("the PVC is ReadWriteOnce, and is used by pod ")
				elsewhere = clauses("the volume is still attached to node "+a.Spec.NodeName, detachError(a), cmp.Or(holders, u.nodeFault(a.Spec.NodeName)))
			}
		case a.DeletionTimestamp != nil:
			here = clauses("the volume is still being detached from this node", detachError(a))
		case a.Status.Attached:
			return ""
		case a.Status.AttachError != nil:
			here = "the volume cannot be attached: " + Quote(a.Status.AttachError.Message)
		default:
			here = fmt.Sprintf("the volume is not attached yet: the external-attacher of driver %s has not answered VolumeAttachment %s",
				a.Spec.Attacher, a.Name)
		}
	}
	return clauses(elsewhere, here)
}

func detachError(a *storagev1.VolumeAttachment) string {
	if a.Status.DetachError == nil {
		return ""
	}
	return "detaching it fails: " + Quote(a.Status.DetachError.Message)
}

// isExclusive reports whether Kubernetes attaches the volume to only one node at a time.
func (u use) isExclusive() bool {
	modes := slices.Concat(u.pvc.Spec.AccessModes, u.pvc.Status.AccessModes) // The status has those of the volume.
	return !slices.Contains(modes, corev1.ReadWriteMany) && !slices.Contains(modes, corev1.ReadOnlyMany)
}

// missingPlugin says if the volume's driver doesn't run on the pod's node.
func (u use) missingPlugin() string {
	if u.pv == nil || u.pv.Spec.CSI == nil || u.nodeFault(u.pod.Spec.NodeName) != "" {
		return ""
	}
	driver := u.pv.Spec.CSI.Driver
	node := u.CSINodes.seen()[u.pod.Spec.NodeName]
	if node == nil || hasDriver(node, driver) {
		return ""
	}
	return fmt.Sprintf("driver %s is not registered on node %s: check the driver's node plugin there", driver, node.Name)
}
