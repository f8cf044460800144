package deleted

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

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
func (r *rescue) isNamed(claim string) bool {
	return slices.ContainsFunc(r.plans, func(p plan) bool { return p.err == nil && p.target.Name == claim })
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

// affected returns the pods that a restart of the plan's claim may delete. No pod can be scheduled with a Terminating claim,
// so those that still wait for a node stay as they are.
func (r *rescue) affected(p plan) []*corev1.Pod {
	isTerminating := p.existing != nil && p.existing.DeletionTimestamp != nil
	return filter(r.app.users(p.target.Name), func(pod *corev1.Pod) bool { return isScheduled(pod) || !isTerminating })
}

// unfinished returns the affected pods that have not ended.
func (r *rescue) unfinished(p plan) []*corev1.Pod {
	return slices.DeleteFunc(r.affected(p), workload.HasEnded)
}

// pinned returns the pods of the plan's claim whose replacements would get a node at once, and so would hold the deleted claim too.
func (r *rescue) pinned(p plan) []*corev1.Pod {
	if r.recreatedBySet(p) { // A StatefulSet creates no pod until the deleted claim is gone.
		return nil
	}
	return filter(filter(r.unfinished(p), isReplaced), bypassesScheduler)
}

// recreatedBySet reports whether the restart leaves it to a StatefulSet to create the new claim.
func (r *rescue) recreatedBySet(p plan) bool {
	if record := p.begun(); record != nil { // The pod that showed it may be gone by now.
		return record.Claim == nil
	}
	return r.app.isFromTemplate(p.target.Name, r.app.pods)
}
