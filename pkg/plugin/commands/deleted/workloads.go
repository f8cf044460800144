package deleted

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// workloads are the pods and StatefulSets of one namespace. They show who uses a claim, and who
// would recreate it.
type workloads struct {
	// pods may be incomplete if podsErr is set.
	pods    []*corev1.Pod
	podsErr error
	// statefulSets may be incomplete if statefulSetsErr is set.
	statefulSets    []*appsv1.StatefulSet
	statefulSetsErr error

	// expectedPods are the pods, and a placeholder for each missing replica of a StatefulSet. index
	// sets this field and the following ones.
	expectedPods []*corev1.Pod
	// podsByClaim and expectedByClaim have the pods and the expected pods by the name of each claim
	// that they use.
	podsByClaim     map[string][]*corev1.Pod
	expectedByClaim map[string][]*corev1.Pod
	// setsByTemplate has the StatefulSets by the result of withoutOrdinal for the claims of their templates.
	setsByTemplate map[string][]*appsv1.StatefulSet
}

// index derives the remaining fields from the pods and StatefulSets.
func (w *workloads) index() {
	w.expectedPods = slices.Concat(w.pods, w.missingReplicas())
	w.podsByClaim = groupByClaim(w.pods)
	w.expectedByClaim = groupByClaim(w.expectedPods)

	w.setsByTemplate = map[string][]*appsv1.StatefulSet{}
	for _, set := range w.statefulSets {
		for _, template := range set.Spec.VolumeClaimTemplates {
			key := withoutOrdinal(waits.Replica{StatefulSet: set.Name}.ClaimName(template.Name))
			w.setsByTemplate[key] = append(w.setsByTemplate[key], set)
		}
	}
}

// withoutOrdinal returns the part of a claim's name that all replicas of its StatefulSet share.
func withoutOrdinal(claim string) string { return strings.TrimRight(claim, "0123456789") }

// checkPods returns an error that wraps errPodsUnknown if the pods couldn't be listed.
func (w workloads) checkPods() error {
	if w.podsErr != nil {
		return fmt.Errorf("%w (%s)", errPodsUnknown, waits.Unreadable("list pods", w.podsErr))
	}
	return nil
}

// podsUsing returns the pods that use the claim with the given name.
func (w workloads) podsUsing(claim string) []*corev1.Pod {
	return w.podsByClaim[claim]
}

// podsHolding returns the pods that keep a deleted claim from disappearing until somebody deletes
// them. That includes finished pods.
func (w workloads) podsHolding(claim string) []*corev1.Pod {
	return lists.Filter(w.podsUsing(claim), func(pod *corev1.Pod) bool { return isScheduled(pod) && !isStopping(pod) })
}

// missingReplicas returns a placeholder for each replica that a StatefulSet has yet to create.
// Without the placeholders, a replica that has just been deleted would not count as down.
func (w workloads) missingReplicas() []*corev1.Pod {
	var missing []*corev1.Pod
	existing := sets.New(podNames(w.pods)...)
	for _, set := range w.statefulSets {
		if set.DeletionTimestamp != nil {
			continue
		}
		firstOrdinal := ptr.Deref(set.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start
		for i := range ptr.Deref(set.Spec.Replicas, 1) {
			replica := waits.Replica{StatefulSet: set.Name, Ordinal: int(firstOrdinal + i)}
			if !existing.Has(replica.PodName()) {
				missing = append(missing, placeholderPod(set, replica))
			}
		}
	}
	return missing
}

// placeholderPod returns a pod with the owner and the volumes that the StatefulSet's replica would
// have. The volumes of the pod template come first. It is never Ready.
func placeholderPod(set *appsv1.StatefulSet, replica waits.Replica) *corev1.Pod {
	owner := metav1.NewControllerRef(set, statefulSetKind.WithVersion("v1"))
	pod := &corev1.Pod{
		Name:            replica.PodName(),
		OwnerReferences: []metav1.OwnerReference{*owner},
		Spec:            corev1.PodSpec{Volumes: slices.Clone(set.Spec.Template.Spec.Volumes)},
	}
	for _, template := range set.Spec.VolumeClaimTemplates {
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: replica.ClaimName(template.Name)}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{
			Name:                  template.Name,
			PersistentVolumeClaim: claim,
		})
	}
	return pod
}

// claimFromTemplate returns the StatefulSet whose template produces the claim name, and the claim
// that it would create. The replica need not exist. Both results are nil if there is no such set.
func (w workloads) claimFromTemplate(name string) (*appsv1.StatefulSet, *corev1.PersistentVolumeClaim) {
	for _, set := range w.setsByTemplate[withoutOrdinal(name)] {
		template, _ := waits.ClaimTemplateOf(name, set.Name, set.Spec.VolumeClaimTemplates)
		if template == nil || set.DeletionTimestamp != nil {
			continue
		}

		selector := ptr.Deref(set.Spec.Selector, metav1.LabelSelector{})
		return set, &corev1.PersistentVolumeClaim{
			Namespace:   set.Namespace,
			Name:        name,
			Labels:      labels.Merge(template.Labels, selector.MatchLabels),
			Annotations: maps.Clone(template.Annotations),
			Spec:        *template.Spec.DeepCopy(),
		}
	}
	return nil, nil
}

// claimsOfSameReplica returns the names of all claims of the StatefulSet replica to which the given
// claim belongs. It returns nil if the claim isn't from a StatefulSet's template.
func (w workloads) claimsOfSameReplica(claim string) []string {
	set, _ := w.claimFromTemplate(claim)
	if set == nil {
		return nil
	}

	_, owner := waits.ClaimTemplateOf(claim, set.Name, set.Spec.VolumeClaimTemplates)
	replica := placeholderPod(set, owner)
	if !w.isOfExpectedReplica(claim) {
		// The replica was scaled away, so no pod ties its own claims to those that all replicas share.
		shared := len(set.Spec.Template.Spec.Volumes)
		replica.Spec.Volumes = replica.Spec.Volumes[shared:]
	}
	return claimsOf(replica)
}

// isOfExpectedReplica reports whether the claim is from the template of a replica that exists, or
// that its StatefulSet has yet to create.
func (w workloads) isOfExpectedReplica(claim string) bool {
	return w.isFromTemplate(claim, w.expectedByClaim[claim])
}

// isFromTemplate reports whether one of the claim's pods has it from its StatefulSet's template.
func (w workloads) isFromTemplate(claim string, pods []*corev1.Pod) bool {
	set, _ := w.claimFromTemplate(claim)
	if set == nil {
		return false
	}
	return slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return metav1.IsControlledBy(pod, set) })
}

// earlierReplicas returns the expected pods that must be Ready before the replica's StatefulSet
// recreates the replica. There are none unless that StatefulSet starts its pods in order.
func (w workloads) earlierReplicas(replica *corev1.Pod) []*corev1.Pod {
	isOrdered := slices.ContainsFunc(w.statefulSets, func(set *appsv1.StatefulSet) bool {
		return metav1.IsControlledBy(replica, set) && set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement
	})
	if !isOrdered {
		return nil
	}
	return lists.Filter(w.expectedPods, func(pod *corev1.Pod) bool {
		return haveSameController(pod, replica) && ordinalOf(pod) < ordinalOf(replica)
	})
}

// isEphemeral reports whether the claim belongs to a generic ephemeral volume. Only a pod's spec
// shows that for certain. Without a pod the answer is a guess, so it must not decide what gets deleted.
func (s *clusterState) isEphemeral(key types.NamespacedName) bool {
	w := s.workloadsByNamespace[key.Namespace]
	if pods := w.podsUsing(key.Name); len(pods) > 0 || w.podsErr != nil {
		return slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return waits.IsEphemeralOf(pod, key.Name) })
	}

	claim := s.claims[key]
	if claim == nil {
		// The claim has gone together with its pod, and no other pod asks for it.
		return true
	}
	owner := metav1.GetControllerOfNoCopy(claim)
	return owner != nil && kindOf(*owner) == podKind && strings.HasPrefix(claim.Name, owner.Name+"-")
}

// isEphemeralInUse reports whether the plan is for a deleted ephemeral claim that a pod still holds.
// No restart can bring such a claim back, because it can't outlive its pod.
func (s *clusterState) isEphemeralInUse(p plan) bool {
	if p.situation != claimTerminating || !s.isEphemeral(p.target) {
		return false
	}
	return len(s.workloadsByNamespace[p.target.Namespace].podsHolding(p.target.Name)) > 0
}
