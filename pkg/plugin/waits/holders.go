package waits

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file describes holders: pods that use a PVC, and so keep it from being deleted or from being
// used on another node.

// describeReadWriteOncePodHolder names the other pod that holds a ReadWriteOncePod volume. It returns
// "" if there is none, or if the PVC has another access mode.
func (p podClaim) describeReadWriteOncePodHolder() string {
	if !slices.Contains(p.claim.Spec.AccessModes, corev1.ReadWriteOncePod) {
		return ""
	}
	return p.listOtherHolders("the PVC is ReadWriteOncePod, and is used by pod ")
}

// listOtherHolders returns the prefix, followed by the pods that use the PVC on nodes other than
// that of p.pod. It returns "" if there are no such pods.
func (p podClaim) listOtherHolders(prefix string) string {
	var holders []string
	for _, pod := range p.Pods.bestEffort().using(p.claim) {
		isOnOtherNode := pod.Spec.NodeName != "" && pod.Spec.NodeName != p.pod.Spec.NodeName
		if isOnOtherNode && !isDone(pod) {
			holders = append(holders, p.describeHolder(pod))
		}
	}
	if len(holders) == 0 {
		return ""
	}
	return prefix + Enumerate(holders, ", ")
}

// describeHolder names a pod and its node. If the pod is Terminating or has ended, it also says so.
func (c *Cluster) describeHolder(pod *corev1.Pod) string {
	description := pod.Name
	if pod.Spec.NodeName != "" {
		description += " on node " + pod.Spec.NodeName
	}

	switch {
	case pod.DeletionTimestamp != nil:
		return description + " (" + joinClauses("Terminating", c.whyStillTerminating(pod)) + ")"
	case workload.HasEnded(pod):
		return description + " (it has finished, so if nobody needs the data, it can be deleted)"
	}
	return description
}

// failingUnmountGuess is only a guess, because the kubelet records no event when an unmount fails.
const failingUnmountGuess = "an unmount may be failing: " +
	"look for UnmountVolume or UnmapVolume in the kubelet's log there"

// whyStillTerminating says what may keep a deleted pod from disappearing, or returns "".
func (c *Cluster) whyStillTerminating(pod *corev1.Pod) string {
	nodeFault := c.describeNodeFault(pod.Spec.NodeName)
	switch {
	case len(pod.Finalizers) > 0:
		return joinClauses(nodeFault, "finalizers "+Enumerate(pod.Finalizers, ", "))
	case nodeFault != "":
		return nodeFault
	case workload.HasEnded(pod) && c.isRemovalOverdue(pod):
		return failingUnmountGuess
	}
	return ""
}
