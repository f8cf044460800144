package deleted

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// rescue is a view of all claims that the user has named in one namespace. They are judged together,
// because a pod can have several claims. --restart decides its steps from this view, and plain
// undelete its advice. Its methods do no I/O.
type rescue struct {
	*clusterState
	// workloads are the pods and StatefulSets of the namespace.
	workloads workloads
	plans     []plan
	// named has the names of the claims that have a valid plan.
	named sets.Set[string]
}

func (s *clusterState) newRescue(namespace string, plans []plan) *rescue {
	r := &rescue{clusterState: s, workloads: s.workloadsByNamespace[namespace], plans: plans, named: sets.New[string]()}
	for _, p := range plans {
		if p.restartErr == nil {
			r.named.Insert(p.target.Name)
		}
	}
	return r
}

// isNamed reports whether the command has a valid plan for the claim.
func (r *rescue) isNamed(claim string) bool { return r.named.Has(claim) }

// isDraining reports whether the claim is known to have no pods but those that are stopping, as
// after helm uninstall. A reservation is then enough, and no restart is needed.
func (r *rescue) isDraining(claim string) bool {
	running := without(r.workloads.podsUsing(claim), isStopping)
	return r.workloads.podsErr == nil && len(running) == 0
}

// needsRestart reports whether it takes --restart to bring the plan's volume back into use.
func (r *rescue) needsRestart(p plan) bool {
	if record := p.ongoingRestart(); record != nil {
		mustCreateClaim := p.situation == claimGone && record.Claim != nil
		return p.replacesClaim() || mustCreateClaim
	}
	if p.situation == claimTerminating {
		// With --reserve-now, the user has chosen to stop the pods manually.
		endsWithoutRestart := p.request.reserveNow || r.isDraining(p.target.Name)
		return p.request.restart || !endsWithoutRestart
	}
	return p.situation == claimRecreated
}

// hasDeletionsAhead reports whether the restart may still have to delete the plan's claim or one of
// its pods.
func (r *rescue) hasDeletionsAhead(p plan) bool {
	if !p.replacesClaim() {
		return false
	}
	if p.ongoingRestart() == nil || p.existingClaim.DeletionTimestamp == nil {
		return true
	}
	return r.workloads.podsErr != nil || len(r.workloads.podsHolding(p.target.Name)) > 0
}

// podsToStop returns the pods that the restart of the plans has yet to delete, each of them once.
func (r *rescue) podsToStop(plans []plan) []*corev1.Pod {
	var holding []*corev1.Pod
	for _, p := range lists.Filter(plans, plan.hasOldClaim) {
		holding = append(holding, r.workloads.podsHolding(p.target.Name)...)
	}
	slices.SortFunc(holding, func(a, b *corev1.Pod) int { return cmp.Compare(a.Name, b.Name) })
	return slices.Compact(holding)
}

// affectedPods returns the pods that a restart of the plan's claim may delete.
func (r *rescue) affectedPods(p plan) []*corev1.Pod {
	pods := r.workloads.podsUsing(p.target.Name)
	if p.existingClaim != nil && p.existingClaim.DeletionTimestamp != nil {
		// No pod can be scheduled with a Terminating claim, so pods that still wait for a node stay.
		return lists.Filter(pods, isScheduled)
	}
	return pods
}

// unfinishedPods returns the affected pods that have neither succeeded nor failed.
func (r *rescue) unfinishedPods(p plan) []*corev1.Pod {
	return without(r.affectedPods(p), workload.HasEnded)
}

// pinnedPods returns the pods of the plan's claim whose template sets nodeName. Their replacements
// get a node immediately, and so would hold the deleted claim too.
func (r *rescue) pinnedPods(p plan) []*corev1.Pod {
	if r.isRecreatedByStatefulSet(p) {
		// A StatefulSet creates no pod until the deleted claim is gone.
		return nil
	}
	return lists.Filter(r.unfinishedPods(p), func(pod *corev1.Pod) bool {
		return hasReplacingController(pod) && waits.BypassesScheduler(pod)
	})
}

// startingPods returns the unfinished pods that aren't Ready yet, although their claim is Bound to
// its old volume again. It includes the placeholders of missing replicas.
func (r *rescue) startingPods() []*corev1.Pod {
	var pods []*corev1.Pod
	for _, p := range r.plans {
		if p.situation == claimBound {
			pods = append(pods, r.workloads.expectedByClaim[p.target.Name]...)
		}
	}
	return lists.Filter(pods, func(pod *corev1.Pod) bool { return !isReady(pod) && !workload.HasEnded(pod) })
}

// missingClaims returns the names of the pods' claims that are gone or Terminating, and that no
// StatefulSet is going to create.
func (r *rescue) missingClaims(namespace string, pods []*corev1.Pod) []string {
	return lists.Filter(claimsOf(pods...), func(name string) bool {
		claim := r.claims[types.NamespacedName{Namespace: namespace, Name: name}]
		isUnusable := claim == nil || claim.DeletionTimestamp != nil
		return isUnusable && !r.workloads.isOfExpectedReplica(name)
	})
}

// isRecreatedByStatefulSet reports whether the restart leaves it to a StatefulSet to create the
// new claim.
func (r *rescue) isRecreatedByStatefulSet(p plan) bool {
	if record := p.ongoingRestart(); record != nil {
		// The pod that showed the answer may be gone, so the record decides.
		return record.Claim == nil
	}
	return r.workloads.isFromTemplate(p.target.Name, r.workloads.podsUsing(p.target.Name))
}

// isFinishedEphemeral reports whether the deleted claim is probably an ephemeral claim whose pod has
// stopped. Its deletion is then no accident.
func (r *rescue) isFinishedEphemeral(key types.NamespacedName) bool {
	if !r.isEphemeral(key) {
		return false
	}
	return r.claims[key] == nil || r.isDraining(key.Name)
}
