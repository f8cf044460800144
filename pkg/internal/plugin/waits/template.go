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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
)

// outdatedTemplate advises deleting a pod without a node if its StatefulSet has a newer template, or
// returns "". A rollout waits until such a pod is Ready, so a corrected template never reaches it.
func (c *Cluster) outdatedTemplate(pod *corev1.Pod) string {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind != "StatefulSet" {
		return ""
	}
	set := c.StatefulSets.seen()[owner.UID]
	if set == nil || !hasEarlierRevision(pod, set) || !isWantedBy(pod, set) || c.mayOwnData(pod) {
		return ""
	}

	step := "delete the pod"
	switch strategy := set.Spec.UpdateStrategy; {
	case strategy.RollingUpdate != nil && ptr.Deref(strategy.RollingUpdate.Partition, 0) > 0:
		return "" // A partition keeps pods on the earlier template on purpose.
	case strategy.RollingUpdate == nil && strategy.Type == appsv1.RollingUpdateStatefulSetStrategyType:
		// Without that field, Kubernetes can recreate the pod from the earlier template.
		step = "set spec.updateStrategy.rollingUpdate.partition to 0, and then " + step
	}

	// The replacement has the same name. The selector spares it if the command is pasted once it has a node.
	command := fmt.Sprintf("kubectl delete pod -n %s --field-selector=spec.nodeName=,metadata.name=%s", pod.Namespace, pod.Name)
	return fmt.Sprintf("Pod %s is from an earlier template of StatefulSet %s, and may never be replaced while it is Pending. "+
		"If the current template corrects the cause, %s: %s", pod.Name, set.Name, step, hint.Command(command))
}

func hasEarlierRevision(pod *corev1.Pod, set *appsv1.StatefulSet) bool {
	revision := pod.Labels[appsv1.StatefulSetRevisionLabel]
	isKnown := revision != "" && set.Status.UpdateRevision != "" && set.Status.ObservedGeneration >= set.Generation
	return isKnown && revision != set.Status.UpdateRevision
}

// mayOwnData reports whether deleting a pod without a node might delete a PVC with data. A StatefulSet
// makes a pod the owner of its PVCs for a scale-down, and that can outlast the scale-down.
func (c *Cluster) mayOwnData(pod *corev1.Pod) bool {
	claims, err := c.Claims.in(pod.Namespace)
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

// IsEphemeralOf reports whether the named PVC is that of one of the pod's generic ephemeral volumes.
func IsEphemeralOf(pod *corev1.Pod, claim string) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil && ClaimName(pod, &v) == claim })
}

// isWantedBy reports whether the StatefulSet would recreate the pod.
func isWantedBy(pod *corev1.Pod, set *appsv1.StatefulSet) bool {
	w, _ := creatorOf(set)
	ordinal, err := strconv.Atoi(strings.TrimPrefix(pod.Name, set.Name+"-"))
	return err == nil && w.wantsOrdinal(ordinal) && set.DeletionTimestamp == nil
}
