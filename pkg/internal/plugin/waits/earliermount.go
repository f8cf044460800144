package waits

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// OfEarlierMount returns a finding if a running pod still has the volume of an earlier PVC of this
// name. That happens if somebody removes the finalizer of a PVC, and a tool then recreates it.
func (c *Cluster) OfEarlierMount(claim *corev1.PersistentVolumeClaim) []Finding {
	// A recreated PVC that has got an existing volume probably has the one that the pod uses, as
	// after a rescue. Only a volume that was provisioned for it is certain to be another one.
	if !volume.NamedAfter(claim.Spec.VolumeName, claim.UID) {
		return nil
	}
	if cause := c.earlierMount(claim, c.Pods.seen().using(claim)); cause != "" {
		return []Finding{{Wait: wait(Intended, "", cause), Claim: KeyOf(claim)}}
	}
	return nil
}

// earlierMount warns of those among the pods that started before the PVC, or returns "".
func (c *Cluster) earlierMount(claim *corev1.PersistentVolumeClaim, pods []*corev1.Pod) string {
	var names []string
	for _, pod := range pods {
		if startedBefore(pod, claim.CreationTimestamp.Time) {
			names = append(names, pod.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}

	return fmt.Sprintf("pod %s started before this PVC was created, so it still writes to the volume of an earlier PVC of this name. "+
		"Don't stop it: its replacement would get a new volume, %s", Enumerate(names, ", "), c.fateOfEarlierVolume(claim))
}

// startedBefore reports whether the pod is running, and got its volumes before that time.
func startedBefore(pod *corev1.Pod, at time.Time) bool {
	scheduled := podCondition(pod, corev1.PodScheduled).LastTransitionTime.Time
	// Such times come from a node whose clock is behind, or from a backup, and prove nothing.
	isImplausible := scheduled.IsZero() || scheduled.Before(pod.CreationTimestamp.Time)
	if pod.Status.Phase != corev1.PodRunning || isImplausible {
		return false
	}

	// A pod with spec.nodeName has its node before its PVC exists, and a reboot mounts all volumes
	// anew. The sandbox follows the mounts, and so does readiness if the kubelet doesn't report that.
	mounted := cmp.Or(
		podCondition(pod, corev1.PodReadyToStartContainers).LastTransitionTime.Time,
		podCondition(pod, corev1.PodReady).LastTransitionTime.Time,
	)
	return scheduled.Before(at) && mounted.Before(at)
}

// fateOfEarlierVolume says what stopping the pod does to the earlier volume, and what to do first.
func (c *Cluster) fateOfEarlierVolume(claim *corev1.PersistentVolumeClaim) string {
	var isLeft, isAtRisk bool
	for _, pv := range c.PVs {
		if guard.ClaimOf(pv) == KeyOf(claim) && pv.Name != claim.Spec.VolumeName {
			isLeft = true
			isKept := pv.DeletionTimestamp == nil && (guard.Retains(pv) || pv.Spec.ClaimRef.UID == "")
			isAtRisk = isAtRisk || !isKept
		}
	}

	undelete := hint.Command(remedy.UndeleteClaims(claim.Namespace, claim.Name))
	switch {
	case c.PVs == nil:
		return "and the earlier one can be erased. An administrator should first run " + undelete
	case !isLeft:
		return "and the earlier one has no PersistentVolume anymore. Copy the files out of the pod first"
	case isAtRisk:
		return "and the earlier one can be erased. First run " + undelete
	}
	return "without the files that it sees now. To get the earlier one back, run " + undelete
}
