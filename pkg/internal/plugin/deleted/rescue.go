package deleted

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// rescue is one view of the named claims of a namespace. They are judged together, because a pod can have several.
// Plain undelete and --restart both ask it. Its methods do no I/O.
type rescue struct {
	*snapshot
	// app has the pods and StatefulSets of the namespace.
	app   workloads
	plans []plan
	// expected is the result of expectedPods.
	expected []*corev1.Pod
}

func (s *snapshot) newRescue(namespace string, plans []plan) *rescue {
	w := s.apps[namespace]
	return &rescue{snapshot: s, app: w, plans: plans, expected: w.expectedPods()}
}

// isNamed reports whether the rescue takes care of the claim.
func (r *rescue) isNamed(claim *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(r.plans, func(p plan) bool { return p.err == nil && p.target.Name == claim.Name })
}

// isDraining reports whether all pods of the claim are going for good, as after helm uninstall. Reserving is enough then.
func (r *rescue) isDraining(claim string) bool {
	return r.app.podsErr == nil && len(filter(r.app.users(claim), isStopping)) == len(r.app.users(claim))
}

// needsRestart reports whether it takes --restart to bring the volume back into use.
func (r *rescue) needsRestart(p plan) bool {
	switch {
	case p.begun() != nil:
		return p.replaces() || (p.situation == claimGone && p.begun().Claim != nil)
	case p.situation == claimTerminating:
		return p.request.restart || (!p.request.reserveNow && !r.isDraining(p.target.Name))
	}
	return p.situation == claimRecreated
}

// hasDeletionsAhead reports whether the restart can still delete the plan's claim or one of its pods.
func (r *rescue) hasDeletionsAhead(p plan) bool {
	if !p.replaces() {
		return false
	}
	return p.begun() == nil || p.existing.DeletionTimestamp == nil || r.app.podsErr != nil || len(r.app.holders(p.target.Name)) > 0
}

// podsToStop returns each pod once that the restart of the plans has yet to delete.
func (r *rescue) podsToStop(plans []plan) []*corev1.Pod {
	var holders []*corev1.Pod
	for _, p := range filter(plans, plan.hasOldClaim) {
		holders = append(holders, r.app.holders(p.target.Name)...)
	}
	return filter(r.app.pods, func(pod *corev1.Pod) bool { return slices.Contains(holders, pod) })
}

// unfinished returns the pods of the plan's claim that have not ended.
func (r *rescue) unfinished(p plan) []*corev1.Pod {
	return slices.DeleteFunc(r.app.users(p.target.Name), workload.HasEnded)
}

// recreatedBySet reports whether the restart leaves it to a StatefulSet to create the new claim.
func (r *rescue) recreatedBySet(p plan) bool {
	if record := p.begun(); record != nil { // The pod that showed it may be gone by now.
		return record.Claim == nil
	}
	return r.app.isFromTemplate(p.target.Name, r.app.pods)
}

// companions returns the other claims that match and share a pod with the plan's claim, or with another companion.
func (r *rescue) companions(p plan, matches func(*corev1.PersistentVolumeClaim) bool) []*corev1.PersistentVolumeClaim {
	found := []*corev1.PersistentVolumeClaim{p.existing}
	for i := 0; i < len(found); i++ {
		for _, claim := range r.claimsOf(r.app.users(found[i].Name)) {
			if !slices.Contains(found, claim) && !r.isNamed(claim) && matches(claim) {
				found = append(found, claim)
			}
		}
	}
	return found[1:]
}

// claimsOf returns the existing claims of the pods, except ephemeral ones.
func (r *rescue) claimsOf(pods []*corev1.Pod) (claims []*corev1.PersistentVolumeClaim) {
	for _, pod := range pods {
		for _, v := range pod.Spec.Volumes {
			if v.PersistentVolumeClaim == nil {
				continue
			}
			if claim := r.claims[types.NamespacedName{Namespace: pod.Namespace, Name: v.PersistentVolumeClaim.ClaimName}]; claim != nil {
				claims = append(claims, claim)
			}
		}
	}
	return claims
}
