package waits

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file detects a running pod that still uses the volume of an earlier PVC of the same name. That
// happens if somebody removes the finalizer of a PVC in use, and a tool then recreates the PVC.

// OfEarlierMount returns a finding if a running pod still has the volume of an earlier PVC of this
// name, or else nil.
func (c *Cluster) OfEarlierMount(claim *corev1.PersistentVolumeClaim) []Finding {
	// If a recreated PVC is bound to an existing volume, as after a rescue, that is probably the
	// volume that the pod uses. Only a volume that was provisioned for this PVC is certain to be
	// another one.
	if !volume.NamedAfter(claim.Spec.VolumeName, claim.UID) {
		return nil
	}

	cause := c.describeEarlierMount(claim, c.Pods.bestEffort().using(claim))
	if cause == "" {
		return nil
	}
	return []Finding{{Wait: newWait(Intended, "", cause), Claim: KeyOf(claim)}}
}

// describeEarlierMount warns of the pods that started before the PVC was created. It returns "" if
// none of the given pods did.
func (c *Cluster) describeEarlierMount(claim *corev1.PersistentVolumeClaim, pods []*corev1.Pod) string {
	var podNames []string
	for _, pod := range pods {
		if mountedVolumesBefore(pod, claim.CreationTimestamp.Time) {
			podNames = append(podNames, pod.Name)
		}
	}
	if len(podNames) == 0 {
		return ""
	}

	return fmt.Sprintf("pod %s started before this PVC was created, "+
		"so it still writes to the volume of an earlier PVC of this name. "+
		"Don't stop it: its replacement would get a new volume, %s",
		Enumerate(podNames, ", "), c.earlierVolumeAdvice(claim))
}

// mountedVolumesBefore reports whether the pod is running, and got its volumes before the given time.
func mountedVolumesBefore(pod *corev1.Pod, t time.Time) bool {
	scheduled := podCondition(pod, corev1.PodScheduled).LastTransitionTime.Time
	// An implausible time comes from a node whose clock is behind, or from a backup, and proves
	// nothing.
	isImplausible := scheduled.IsZero() || scheduled.Before(pod.CreationTimestamp.Time)
	if pod.Status.Phase != corev1.PodRunning || isImplausible {
		return false
	}

	// The time of scheduling isn't enough: a pod with spec.nodeName has its node before its PVC
	// exists, and a reboot mounts all volumes anew. The kubelet creates the sandbox after the
	// mounts. If it doesn't report the sandbox, the time at which the pod became ready serves
	// instead.
	mounted := cmp.Or(
		podCondition(pod, corev1.PodReadyToStartContainers).LastTransitionTime.Time,
		podCondition(pod, corev1.PodReady).LastTransitionTime.Time,
	)
	return scheduled.Before(t) && mounted.Before(t)
}

// earlierVolumeAdvice says what stopping the pod does to the earlier volume, and what to do first.
// It continues the sentence of describeEarlierMount.
func (c *Cluster) earlierVolumeAdvice(claim *corev1.PersistentVolumeClaim) string {
	var earlierPVs []*corev1.PersistentVolume
	for _, pv := range c.PVs {
		if deleteguard.ClaimOf(pv) == KeyOf(claim) && pv.Name != claim.Spec.VolumeName {
			earlierPVs = append(earlierPVs, pv)
		}
	}

	undelete := hint.Command(remedy.UndeleteClaims(claim.Namespace, claim.Name))
	switch {
	case c.PVs == nil:
		// The PersistentVolumes could not be read, so assume the worst.
		return "and the earlier one can be erased. An administrator should first run " + undelete
	case len(earlierPVs) == 0:
		return "and the earlier one has no PersistentVolume anymore. Copy the files out of the pod first"
	case slices.ContainsFunc(earlierPVs, isAtRiskOfDeletion):
		return "and the earlier one can be erased. First run " + undelete
	}
	return "without the files that it sees now. To get the earlier one back, run " + undelete
}

// isAtRiskOfDeletion reports whether the volume of a deleted PVC may be lost. pv must have a
// claimRef.
func isAtRiskOfDeletion(pv *corev1.PersistentVolume) bool {
	// A claimRef without a UID only reserves the volume, so Kubernetes doesn't release it.
	isKept := deleteguard.Retains(pv) || pv.Spec.ClaimRef.UID == ""
	return pv.DeletionTimestamp != nil || !isKept
}
