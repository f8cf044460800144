package waits

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file explains why a pod that has a node isn't working: its volume may not be attached or
// mounted, its node may have failed, or the problem may have nothing to do with storage.

// waitOnNode returns why a pod that has a node isn't working. The cause begins with what the state
// of objects shows, and continues with the pod's Warnings.
func (p podClaim) waitOnNode() Wait {
	node := p.pod.Spec.NodeName
	symptom := fmt.Sprintf("pod %s %s on node %s", p.pod.Name, describeSymptom(p.pod), node)
	if p.pod.DeletionTimestamp != nil {
		return newWait(Transient, "", symptom+": "+p.describeTermination())
	}

	nodeFault := p.describeNodeFault(node)
	if nodeFault != "" && !awaitsStart(p.pod) {
		// Without a working kubelet, the statuses of the containers are outdated.
		return newWait(Transient, "", symptom+": "+p.withWarnings(nodeFault))
	}

	containers, logAdvice := describeContainers(p.pod)
	if p.pod.Status.Phase == corev1.PodFailed {
		state := joinClauses(Quote(p.pod.Status.Message), containers)
		return newWait(Intended, "", joinClauses(symptom, p.withWarnings(state), logAdvice))
	}

	awaitsMount := awaitsStart(p.pod) && !statusShowsMounted(p.pod)
	if why := p.whyUnreachable(p.pod, p.pv); why != "" && awaitsMount {
		return newWait(Transient, ReasonNoNodeForVolume, symptom+": the volume "+why)
	}
	if p.areVolumesMounted(p.pod) {
		// The problem isn't one of storage, so the wait needs no attention from these commands.
		symptom += ", although its volumes are mounted"
		return newWait(Intended, "", joinClauses(symptom, p.withWarnings(containers), logAdvice))
	}

	details := p.withWarnings(joinClauses(p.describeVolumeProblem(), nodeFault))
	return newWait(Transient, "", symptom+": "+cmp.Or(details, "it has no current Warning"))
}

// describeSymptom says how the pod fails to work, in a clause without a subject.
func describeSymptom(pod *corev1.Pod) string {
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

// describeTermination says why the deleted pod still exists. The result is never empty.
func (p podClaim) describeTermination() string {
	state := p.whyStillTerminating(p.pod)
	if state == failingUnmountGuess {
		// A drain may have evicted the driver's node plugin before this pod.
		state = joinClauses(state, p.describeMissingNodePlugin())
	}

	graceLeft := p.pod.DeletionTimestamp.Sub(p.Now)
	isStopping := graceLeft > 0 && !workload.HasEnded(p.pod)
	if isStopping && p.describeNodeFault(p.pod.Spec.NodeName) == "" {
		stopping := "its containers have not stopped, for example because of a preStop hook, " +
			"and its grace period ends in " + duration.HumanDuration(graceLeft)
		return p.withWarnings(joinClauses(stopping, state))
	}

	if details := p.withWarnings(state); details != "" {
		return details
	}
	if hasRunningContainer(p.pod) {
		return "its containers have not stopped"
	}
	return failingUnmountGuess
}

// describeVolumeProblem says what keeps this volume from the pod, as far as the state of objects
// shows it. It returns "" if they show nothing.
func (p podClaim) describeVolumeProblem() string {
	wrongMode := p.describeWrongVolumeMode()
	notAttached := p.describeAttachProblem()
	return joinClauses(cmp.Or(wrongMode, notAttached), p.describeMissingNodePlugin())
}

// describeWrongVolumeMode says that the pod uses a block volume as a file system or the other way
// round, or returns "".
func (p podClaim) describeWrongVolumeMode() string {
	isBlock := ptr.Deref(p.claim.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock
	switch {
	case isBlock && hasVolumeMount(p.pod, p.claim.Name):
		return "the PVC has the volumeMode Block, but the pod lists it under volumeMounts instead of volumeDevices"
	case !isBlock && hasVolumeDevice(p.pod, p.claim.Name):
		return "the PVC has the volumeMode Filesystem, but the pod lists it under volumeDevices instead of volumeMounts"
	}
	return ""
}

// describeAttachProblem says why the volume is not attached to the pod's node. It returns "" if the
// volume is attached there, or if no VolumeAttachment shows a problem.
func (p podClaim) describeAttachProblem() string {
	var onThisNode, onOtherNode string
	for _, attachment := range p.Attachments.bestEffort()[p.claim.Spec.VolumeName] {
		switch {
		case attachment.Spec.NodeName != p.pod.Spec.NodeName:
			if p.attachesToOneNode() {
				onOtherNode = p.describeOtherAttachment(attachment)
			}
		case attachment.DeletionTimestamp != nil:
			onThisNode = joinClauses(
				"the volume is still being detached from this node", describeDetachError(attachment))
		case attachment.Status.Attached:
			return ""
		case attachment.Status.AttachError != nil:
			onThisNode = "the volume cannot be attached: " + Quote(attachment.Status.AttachError.Message)
		default:
			onThisNode = fmt.Sprintf("the volume is not attached yet: "+
				"the external-attacher of driver %s has not answered VolumeAttachment %s",
				attachment.Spec.Attacher, attachment.Name)
		}
	}
	return joinClauses(onOtherNode, onThisNode)
}

// describeOtherAttachment says that the volume is still attached to another node and, if known, why.
func (p podClaim) describeOtherAttachment(attachment *storagev1.VolumeAttachment) string {
	node := attachment.Spec.NodeName
	holders := p.listOtherHolders("the PVC is ReadWriteOnce, and is used by pod ")
	nodeFault := p.describeNodeFault(node)
	return joinClauses(
		"the volume is still attached to node "+node,
		describeDetachError(attachment),
		cmp.Or(holders, nodeFault),
	)
}

// describeDetachError quotes the attachment's detach error, or returns "" if it has none.
func describeDetachError(attachment *storagev1.VolumeAttachment) string {
	if attachment.Status.DetachError == nil {
		return ""
	}
	return "detaching it fails: " + Quote(attachment.Status.DetachError.Message)
}

// attachesToOneNode reports whether Kubernetes attaches the volume to only one node at a time.
func (p podClaim) attachesToOneNode() bool {
	// The status has the access modes of the volume, which may be more than the PVC requests.
	modes := slices.Concat(p.claim.Spec.AccessModes, p.claim.Status.AccessModes)
	return !slices.Contains(modes, corev1.ReadWriteMany) && !slices.Contains(modes, corev1.ReadOnlyMany)
}

// describeMissingNodePlugin says that the volume's driver is not registered on the pod's node. It
// returns "" if the driver is registered, if that is unknown, or if the node itself has failed.
func (p podClaim) describeMissingNodePlugin() string {
	if p.pv == nil || p.pv.Spec.CSI == nil || p.describeNodeFault(p.pod.Spec.NodeName) != "" {
		return ""
	}

	driver := p.pv.Spec.CSI.Driver
	csiNode := p.CSINodes.bestEffort()[p.pod.Spec.NodeName]
	if csiNode == nil || isDriverRegistered(csiNode, driver) {
		return ""
	}
	return fmt.Sprintf("driver %s is not registered on node %s: check the driver's node plugin there",
		driver, csiNode.Name)
}
