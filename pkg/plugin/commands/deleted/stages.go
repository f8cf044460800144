package deleted

import (
	"slices"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// stage is one part of --restart. It returns the step that the plan needs to get through that part,
// or the zero step if the plan needs none. This file has the stages except stopPods, and step.go
// decides their order.
type stage func(plan) step

// retainEndangered sets Retain on a volume of the plan's name that only a pod keeps from being erased.
func (r *rescue) retainEndangered(p plan) step {
	for _, v := range r.volumesNeedingRetain(p.request) {
		// A PV that would disappear is left to plain undelete, which recreates it.
		if !v.vanishesWithRetain() {
			return step{action: setRetain, volume: v}
		}
	}
	return step{}
}

// endCountdown reserves the volume, so that its delete delay can't end during the restart.
func (r *rescue) endCountdown(p plan) step {
	if p.restartErr != nil || !p.needsWrite {
		return step{}
	}

	// The volume of a Terminating claim already has Retain. Reserving it makes the claim Lost, so
	// that waits for the claim's turn, unless Retain was reverted and the pods are stopping anyway.
	cannotWait := r.isReverted(p.volume) && p.retainOnlyReason == nil
	if p.situation == claimTerminating && !cannotWait {
		return step{}
	}
	return step{action: reserveVolume}
}

// retainInterim sets Retain on the volume that a recreated claim has got. A delete delay isn't
// enough, because the application may have written to that volume for weeks.
func retainInterim(p plan) step {
	if p.interim == nil || deleteguard.Retains(p.interim.pv) {
		return step{}
	}
	return step{action: setRetain, volume: p.interim}
}

// recordRestart reserves the volume and saves the claim, before anything is deleted.
func recordRestart(p plan) step {
	if !p.replacesClaim() || p.ongoingRestart() != nil {
		return step{}
	}
	return step{action: beginRestart}
}

// awaitAvailable waits until kube-controller-manager has seen the reservation. Until then, a new
// claim would get an empty volume.
func awaitAvailable(p plan) step {
	if p.isSeenByBinder() {
		return step{}
	}
	return step{action: await, awaited: "kube-controller-manager to make pv/" + p.pv.Name + " Available"}
}

// removeClaim deletes the claim that is replaced. That comes before its pods, because a new pod
// would otherwise take the old claim.
func removeClaim(p plan) step {
	if !p.replacesClaim() || p.existingClaim.DeletionTimestamp != nil {
		return step{}
	}
	return step{action: deleteClaim}
}

// awaitCloneRelease keeps the pods running for as long as the sidecar's finalizer would keep the
// claim anyway. It watches the finalizer, because the command can't see clones in other namespaces.
func awaitCloneRelease(p plan) step {
	if !p.replacesClaim() || !slices.Contains(p.existingClaim.Finalizers, wellknown.FinalizerCloneSource) {
		return step{}
	}
	return step{action: await, awaited: "the sidecar to remove its finalizer from pvc/" + p.target.Name}
}

// awaitClaim waits until Kubernetes has removed the old claim, and has bound the new one.
func (r *rescue) awaitClaim(p plan) step {
	name := p.target.Name
	switch {
	case p.replacesClaim():
		pods := podNames(lists.Filter(r.workloads.podsUsing(name), isScheduled))
		if len(pods) > 0 {
			return step{action: await, awaited: formatNames("pod[|s] %s to stop", pods)}
		}
		return step{action: await, awaited: "the deleted pvc/" + name + " to go"}
	case p.situation == claimGone && r.workloads.isOfExpectedReplica(name):
		return step{action: await, awaited: "the StatefulSet to recreate pvc/" + name}
	case p.situation == claimGone:
		// Nothing is going to create the claim, so the reservation is the result.
		return step{}
	case p.situation == claimBound:
		return step{}
	}
	return step{action: await, awaited: "pvc/" + name + " to be Bound"}
}

// restoreClaim returns the writes that follow the deletions. The plan must have an ongoing restart.
// It creates the claim unless a StatefulSet does, because a Deployment would otherwise stay down.
func (r *rescue) restoreClaim(p plan) step {
	// saved is nil if a StatefulSet creates the claim.
	saved := p.ongoingRestart().Claim
	switch {
	case p.situation == claimGone && saved != nil && !r.namespaces[p.target.Namespace].isMissing:
		return step{action: createClaim}
	case p.bindsClaim() && saved != nil && lacksManagers(p.existingClaim, saved.ManagedFields):
		return step{action: restoreManagers}
	case p.situation == claimBound:
		return step{action: finishRestart}
	}
	return step{}
}
