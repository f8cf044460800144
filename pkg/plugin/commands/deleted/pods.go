package deleted

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// This file answers questions about single pods and their owners.

var (
	podKind         = schema.GroupKind{Kind: "Pod"}
	statefulSetKind = schema.GroupKind{Group: appsv1.GroupName, Kind: "StatefulSet"}
	// replacingKinds are the controllers that are certain to replace a deleted pod.
	replacingKinds = []schema.GroupKind{
		statefulSetKind,
		{Group: appsv1.GroupName, Kind: "ReplicaSet"},
		{Group: appsv1.GroupName, Kind: "DaemonSet"},
		{Kind: "ReplicationController"},
	}
)

func kindOf(owner metav1.OwnerReference) schema.GroupKind {
	return schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind).GroupKind()
}

// controllerOf returns the pod's controller, or the zero value if it has none.
func controllerOf(pod *corev1.Pod) metav1.OwnerReference {
	return ptr.Deref(metav1.GetControllerOfNoCopy(pod), metav1.OwnerReference{})
}

func haveSameController(a, b *corev1.Pod) bool { return controllerOf(a).UID == controllerOf(b).UID }

// hasReplacingController reports whether the pod is certain to be replaced if it is deleted.
func hasReplacingController(pod *corev1.Pod) bool {
	return slices.Contains(replacingKinds, kindOf(controllerOf(pod)))
}

// isReplica reports whether a StatefulSet controls the pod.
func isReplica(pod *corev1.Pod) bool { return kindOf(controllerOf(pod)) == statefulSetKind }

// ordinalOf returns the number of a StatefulSet's replica.
func ordinalOf(replica *corev1.Pod) int {
	// This can't fail, because the name of a replica ends with its number.
	ordinal, _ := waits.Ordinal(replica.Name)
	return ordinal
}

// isOwnedByScaledDownReplica reports whether a StatefulSet with whenScaled: Delete has made a
// replica that it is removing the owner of the claim. The claim is then deleted with that pod.
func isOwnedByScaledDownReplica(claim *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(claim.OwnerReferences, func(owner metav1.OwnerReference) bool {
		return isReplicaOfClaim(owner, claim)
	})
}

// isReplicaOfClaim reports whether the owner is the StatefulSet replica for which the claim was
// created. The ordinal in the pod's name sets it apart from other pods that own a healthy claim,
// such as a build agent that owns its workspace.
func isReplicaOfClaim(owner metav1.OwnerReference, claim *corev1.PersistentVolumeClaim) bool {
	_, hasOrdinal := waits.Ordinal(owner.Name)
	isReplicaPod := kindOf(owner) == podKind && hasOrdinal
	return isReplicaPod && strings.HasSuffix(claim.Name, "-"+owner.Name)
}

func isScheduled(pod *corev1.Pod) bool { return pod.Spec.NodeName != "" }

func isStopping(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil }

// isReady reports whether the pod is Ready. A pod that is stopping is not, whatever its condition
// still says.
func isReady(pod *corev1.Pod) bool {
	if isStopping(pod) {
		return false
	}
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// groupByClaim returns the pods by the name of each claim that they use, which may be that of an
// ephemeral volume.
func groupByClaim(pods []*corev1.Pod) map[string][]*corev1.Pod {
	byClaim := map[string][]*corev1.Pod{}
	for _, pod := range pods {
		for _, name := range allClaimsOf(pod) {
			byClaim[name] = append(byClaim[name], pod)
		}
	}
	return byClaim
}

// allClaimsOf returns the name of each claim of the pods once, including those of ephemeral volumes.
func allClaimsOf(pods ...*corev1.Pod) []string {
	var names []string
	for _, pod := range pods {
		for _, v := range pod.Spec.Volumes {
			names = append(names, waits.ClaimName(pod, &v))
		}
	}
	return distinct(names)
}

// claimsOf returns the name of each claim of the pods once, except the claims of ephemeral volumes.
func claimsOf(pods ...*corev1.Pod) []string {
	var names []string
	for _, pod := range pods {
		for _, v := range pod.Spec.Volumes {
			if v.PersistentVolumeClaim != nil {
				names = append(names, v.PersistentVolumeClaim.ClaimName)
			}
		}
	}
	return distinct(names)
}

// podNames returns the name of each pod once, in sorted order.
func podNames(pods []*corev1.Pod) []string {
	names := sets.New[string]()
	for _, pod := range pods {
		names.Insert(pod.Name)
	}
	return sets.List(names)
}
