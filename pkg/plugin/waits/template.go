package waits

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// This file detects a Pending pod that was created from an earlier template of its StatefulSet. A
// rollout waits until such a pod is Ready, so a corrected template never reaches it.

// outdatedTemplateAdvice advises deleting a pod without a node if its StatefulSet has a newer
// template. It returns "" if the pod is up to date, or if deleting it would be useless or unsafe.
func (c *Cluster) outdatedTemplateAdvice(pod *corev1.Pod) string {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind != "StatefulSet" {
		return ""
	}
	set := c.StatefulSets.bestEffort()[owner.UID]
	if set == nil || !hasEarlierRevision(pod, set) || !wouldBeRecreated(pod, set) || c.mayOwnData(pod) {
		return ""
	}

	action := "delete the pod"
	switch strategy := set.Spec.UpdateStrategy; {
	case strategy.RollingUpdate != nil && ptr.Deref(strategy.RollingUpdate.Partition, 0) > 0:
		return "" // A partition keeps pods on the earlier template on purpose.
	case strategy.RollingUpdate == nil && strategy.Type == appsv1.RollingUpdateStatefulSetStrategyType:
		// Without the field rollingUpdate, Kubernetes can recreate the pod from the earlier template.
		action = "set spec.updateStrategy.rollingUpdate.partition to 0, and then " + action
	}

	// The replacement has the same name as the pod. If the command is pasted again after the
	// replacement has got a node, the selector for an empty nodeName spares it.
	command := hint.Spell("kubectl delete pod -n %s --field-selector=spec.nodeName=,metadata.name=%s",
		pod.Namespace, pod.Name)
	return fmt.Sprintf("Pod %s is from an earlier template of StatefulSet %s, "+
		"and may never be replaced while it is Pending. If the current template corrects the cause, %s: %s",
		pod.Name, set.Name, action, hint.Command(command))
}

// hasEarlierRevision reports whether the pod is known to be from another revision than the latest.
func hasEarlierRevision(pod *corev1.Pod, set *appsv1.StatefulSet) bool {
	revision := pod.Labels[appsv1.StatefulSetRevisionLabel]
	isStatusCurrent := set.Status.UpdateRevision != "" && set.Status.ObservedGeneration >= set.Generation
	return revision != "" && isStatusCurrent && revision != set.Status.UpdateRevision
}

// wouldBeRecreated reports whether the StatefulSet would replace the pod if that were deleted.
func wouldBeRecreated(pod *corev1.Pod, set *appsv1.StatefulSet) bool {
	summary, _ := summarizeWorkload(set)
	ordinal, err := strconv.Atoi(strings.TrimPrefix(pod.Name, set.Name+"-"))
	return err == nil && summary.wantsOrdinal(ordinal) && set.DeletionTimestamp == nil
}

// mayOwnData reports whether deleting a pod without a node might delete a PVC with data. A
// StatefulSet makes a pod the owner of its PVCs for a scale-down, and that ownership can outlast
// the scale-down.
func (c *Cluster) mayOwnData(pod *corev1.Pod) bool {
	claims, err := c.Claims.get(pod.Namespace)
	if err != nil {
		return true
	}

	for _, claim := range claims {
		if OwnsLastingClaim(pod, claim) {
			return true
		}
	}
	return false
}

// OwnsLastingClaim reports whether deleting the pod would delete a PVC that is meant to outlive it,
// which is any PVC but that of a generic ephemeral volume.
func OwnsLastingClaim(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) bool {
	isOwned := slices.ContainsFunc(claim.OwnerReferences, func(owner metav1.OwnerReference) bool {
		return owner.UID == pod.UID
	})
	return isOwned && !IsEphemeralOf(pod, claim.Name)
}

// IsEphemeralOf reports whether the named PVC belongs to one of the pod's generic ephemeral volumes.
func IsEphemeralOf(pod *corev1.Pod, claimName string) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Ephemeral != nil && ClaimName(pod, &v) == claimName
	})
}
