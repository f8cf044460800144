package deleted

import (
	"errors"
	"slices"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// This file decides what is left for the user to do. advice.go puts that into words.

// plansToFinish returns the plans for which the advice should say how to get the volume back into use.
func (a adviser) plansToFinish(s *clusterState) []plan {
	var plans []plan
	for _, res := range a.results {
		p := res.plan
		// --all also finds claims that were recreated on purpose.
		mayBeHealthy := a.request.all && p.situation == claimRecreated && !s.isDeleted(p.existingClaim)
		if p.volume != nil && !mayBeHealthy && !s.isEphemeralInUse(p) {
			plans = append(plans, p)
		}
	}
	return plans
}

// way is how the volumes of a rescue that isn't refused get back into use.
type way int

const (
	// byRestart means that --restart finishes the rescue.
	byRestart way = iota
	// byManualSteps means that the user stops the pods and recreates the claims.
	byManualSteps
	// byScalingUp means that a StatefulSet must be scaled up again.
	byScalingUp
	// byLastSteps means that all volumes are reserved or bound, and need no restart.
	byLastSteps
)

// wayBack returns how the rescue goes on. For byRestart, it also returns the plans to restart, of
// which there may be none.
func (a adviser) wayBack() (way, []plan) {
	r := a.rescue
	restarting := lists.Filter(r.plans, r.needsRestart)
	hasRunningPods := func(p plan) bool { return !r.isDraining(p.target.Name) }
	switch {
	case a.hasUnresolved:
		// A recreated claim can wait, and should switch together with the unresolved claims.
		return byRestart, without(restarting, func(p plan) bool { return p.situation == claimRecreated })
	case a.request.reserveNow && slices.ContainsFunc(a.plansIn(claimTerminating), hasRunningPods):
		// The manual steps cover all claims, because a restart of only the others could be refused.
		return byManualSteps, nil
	case len(restarting) > 0:
		return byRestart, restarting
	case len(a.plansIn(claimScaledDown)) > 0:
		return byScalingUp, nil
	}
	return byLastSteps, nil
}

// looseEnd is what a result leaves open that the way back doesn't cover.
type looseEnd int

const (
	noLooseEnd looseEnd = iota
	volumeNotAvailable
	replicaScaledDown
	// newVolumeKept means that a recreated claim which the user hasn't named keeps its new volume.
	newVolumeKept
	dataDoubted
	claimIsEphemeral
)

func (a adviser) looseEndOf(res *result) looseEnd {
	switch p := res.plan; {
	case errors.Is(res.err, errNotAvailable):
		return volumeNotAvailable
	case res.isUnresolved():
		return noLooseEnd // unresolvedWarning names these results.
	case p.situation == claimScaledDown:
		return replicaScaledDown
	case p.situation == claimRecreated && !a.rescue.isNamed(p.target.Name):
		return newVolumeKept
	case res.Doubt != "":
		return dataDoubted
	case a.rescue.isEphemeralInUse(p):
		return claimIsEphemeral
	}
	return noLooseEnd
}

// regainableName returns the old name of the claim of a doubted volume, if the volume has a claim of
// its own and can get that name back. It returns "" unless Retain keeps the volume when the new claim
// is deleted.
func (p plan) regainableName() string {
	if !p.bindsClaim() && !p.createsClaim() {
		return ""
	}
	oldName := p.newReceipt(nil).From
	isKept := deleteguard.Retains(p.pv) && p.pv.DeletionTimestamp == nil && !p.ignoresRetain()
	if oldName == p.target.Name || !isKept || p.nodeLoss != "" {
		return ""
	}
	return oldName
}

// remainder is what is left to do for a plan that has succeeded.
type remainder int

const (
	awaitPods remainder = iota
	nothingAfterRepair
	awaitNode
	useClaim
	awaitClaimDeletion
	stopPodsOfStatefulSet
	redeploy
	// awaitBinding means that a claim of the name exists, and has no volume yet.
	awaitBinding
)

func (a adviser) remainderOf(p plan) remainder {
	workloads := a.rescue.workloads
	switch {
	case p.request.restart && p.situation == claimBound:
		return awaitPods
	case p.request.isRepairOf(p.volume):
		return nothingAfterRepair
	case p.nodeLoss != "":
		return awaitNode
	case p.bindsClaim(), p.createsClaim():
		return useClaim
	case p.situation == claimTerminating:
		return awaitClaimDeletion
	case p.situation == claimGone && workloads.isFromTemplate(p.target.Name, workloads.podsHolding(p.target.Name)):
		return stopPodsOfStatefulSet
	case p.situation == claimGone:
		return redeploy
	}
	return awaitBinding
}

func (a adviser) hasFailedWith(cause error) bool {
	return slices.ContainsFunc(a.results, func(res *result) bool { return errors.Is(res.err, cause) })
}

// plansIn returns the plans that are in the situation.
func (a adviser) plansIn(s situation) []plan {
	return lists.Filter(a.rescue.plans, func(p plan) bool { return p.situation == s })
}
