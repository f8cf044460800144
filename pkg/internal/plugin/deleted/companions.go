package deleted

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// companions returns the names of the other claims that match and share a pod with the plan's claim, or with another
// companion. Neither such a claim nor its pod need exist.
func (r *rescue) companions(p plan, matches func(types.NamespacedName) bool) []string {
	found := []string{p.target.Name}
	for i := 0; i < len(found); i++ {
		for _, name := range slices.Concat(claimsOf(r.app.users(found[i])), r.app.ofSameReplica(found[i])) {
			if !slices.Contains(found, name) && !r.isNamed(name) && matches(types.NamespacedName{Namespace: p.target.Namespace, Name: name}) {
				found = append(found, name)
			}
		}
	}
	return found[1:]
}

// deletedCompanions returns the names of the deleted claims that would go with the plan's pods, or come back empty.
func (r *rescue) deletedCompanions(p plan) []string {
	return r.companions(p, func(name types.NamespacedName) bool {
		switch claim := r.claims[name]; {
		case slices.ContainsFunc(r.byClaim[name], r.isEndangered), slices.ContainsFunc(r.byClaim[name], r.mayBeEndangered):
			return true
		case claim == nil, claim.Spec.VolumeName == "":
			// Without its finalizer, a claim goes although its pods are running. And a StatefulSet
			// recreates one claim of a replica while the pod still waits for another.
			return r.awaitsRescue(name) && len(slices.DeleteFunc(usersAmong(r.expected, name.Name), workload.HasEnded)) > 0
		default:
			return r.isDeleted(claim) && !r.isSettled(p, claim)
		}
	})
}

// isSettled reports whether the deleted claim gets its volume back, even if it isn't restarted with the plan's claim.
func (r *rescue) isSettled(p plan, claim *corev1.PersistentVolumeClaim) bool {
	v := r.volumeOf(claim)
	isReserved := v != nil && v.state == reserved && guard.Retains(v.pv) && v.pv.DeletionTimestamp == nil
	// A restart recreates only the named claims, so the new pod would wait for this one forever.
	return isReserved && (!r.needsRestart(p) || r.isDraining(claim.Name))
}

// awaitsRescue reports whether the name has a volume that can still be rescued, and none that is reserved for it.
func (s *snapshot) awaitsRescue(name types.NamespacedName) bool {
	canBeRescued := func(v *volume) bool {
		isLost := v.deletionBegun() || (v.pv.DeletionTimestamp != nil && !v.isVanishing())
		return v.lacksClaim() && !isLost && v.loss == "" && !s.isPassedOver(v, request{})
	}
	isReserved := func(v *volume) bool { return v.state == reserved && v.pv.DeletionTimestamp == nil }
	return slices.ContainsFunc(s.byClaim[name], canBeRescued) && !slices.ContainsFunc(s.byClaim[name], isReserved)
}

// wentWithItsPod reports whether the deleted claim is probably an ephemeral one whose pod has stopped, which is no accident.
func (r *rescue) wentWithItsPod(name types.NamespacedName) bool {
	return r.isEphemeral(name) && (r.claims[name] == nil || r.isDraining(name.Name))
}

// lackedClaims returns the names of the claims that the pods need, and that neither exist nor are created for them.
func (r *rescue) lackedClaims(namespace string, pods []*corev1.Pod) []string {
	return filter(claimsOf(pods), func(name string) bool {
		claim := r.claims[types.NamespacedName{Namespace: namespace, Name: name}]
		return (claim == nil || claim.DeletionTimestamp != nil) && !r.app.isFromTemplate(name, r.expected)
	})
}

// claimsOf returns the names of the pods' claims, except ephemeral ones.
func claimsOf(pods []*corev1.Pod) (names []string) {
	for _, pod := range pods {
		for _, v := range pod.Spec.Volumes {
			if v.PersistentVolumeClaim != nil {
				names = appendNew(names, v.PersistentVolumeClaim.ClaimName)
			}
		}
	}
	return names
}
