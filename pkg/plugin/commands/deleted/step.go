package deleted

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// This file decides the next step of --restart, without any I/O. stages.go has the single stages,
// and restart.go takes the step. "Steps" in docs/design/undelete.md lists them in order.

// action is what --restart does next.
type action int

const (
	// stop means that nothing is left to do, or that step.refusals say why nothing can be done.
	stop action = iota
	// setRetain sets Retain on step.volume.
	setRetain
	// reserveVolume does what plain undelete does, which ends the countdown of a released volume.
	reserveVolume
	// sendDryRuns sends the writes that will follow as dry runs.
	sendDryRuns
	// beginRestart reserves the volume, and records the restart in its receipt.
	beginRestart
	// deleteClaim deletes the claim that is replaced.
	deleteClaim
	// deletePods deletes step.pods.
	deletePods
	// createClaim creates the new claim from the copy in the receipt.
	createClaim
	// restoreManagers gives the new claim the managedFields of the old one.
	restoreManagers
	// finishRestart marks the restart as finished, and removes the copy of the claim from the receipt.
	finishRestart
	// await waits for step.awaited.
	await
)

// step is an action, and what it applies to. The zero step has the action stop, and means that
// there is nothing to do.
type step struct {
	action action
	plan   plan
	// volume is set for setRetain. It need not be the plan's volume.
	volume *volume
	// pods are set for deletePods.
	pods []*corev1.Pod
	// awaited is set for await, and completes the words "waiting for".
	awaited string
	// refusals are why nothing more is deleted. Claims whose pods are already down still get their
	// remaining steps.
	refusals []refusal
}

// restartInput is all that a run of --restart knows besides the cluster. A second run needs nothing
// from the first.
type restartInput struct {
	requests []request
	// ifUID has the UID prefixes of --if-uid.
	ifUID []string
	// initialClaims has the claims that existed when the run began. The run replaces no others, so
	// it can't go in circles.
	initialClaims sets.Set[types.UID]
	// dryRunsPassed reports that the step sendDryRuns has succeeded.
	dryRunsPassed bool
}

var (
	errOtherUID = errors.New("this command was printed for another cluster or another PVC. " +
		"Check your context, and run undelete without --restart and --if-uid to see the current state")
	errReplaced = errors.New("the PVC was replaced while the command ran. " +
		"Run undelete without --restart to see the current state")
)

// rescueFor returns the view with a plan for each request, in the same order.
func (s *clusterState) rescueFor(input restartInput) *rescue {
	conflicts := s.conflicts(input.requests)
	plans := make([]plan, len(input.requests))
	for i, r := range input.requests {
		p, planErr := s.decide(r)
		p.restartErr = cmp.Or(s.checkUID(input, p), conflicts[r], planErr, p.checkRestartable(s.now))
		plans[i] = p
	}
	return s.newRescue(s.namespace, plans)
}

// checkUID returns an error if the command wasn't meant for the plan's claim: either --if-uid
// doesn't match it, or it was created after the run began.
func (s *clusterState) checkUID(input restartInput, p plan) error {
	uid := p.oldClaimUID()
	if p.situation == noVolume {
		// The plan has no claim, so the claim with the requested name is checked.
		key := types.NamespacedName{Namespace: p.request.Namespace, Name: p.request.Claim}
		if claim := s.claims[key]; claim != nil {
			uid = claim.UID
		}
	}

	isListed := slices.ContainsFunc(input.ifUID, func(prefix string) bool { return strings.HasPrefix(string(uid), prefix) })
	if len(input.ifUID) > 0 && !isListed {
		return errOtherUID
	}
	if p.replacesClaim() && uid != "" && !input.initialClaims.Has(uid) {
		return errReplaced
	}
	return nil
}

// hasWrongUID reports whether --if-uid fails to match one of the claims.
func (r *rescue) hasWrongUID() bool {
	return slices.ContainsFunc(r.plans, func(p plan) bool { return errors.Is(p.restartErr, errOtherUID) })
}

// next decides the next step.
func (r *rescue) next(input restartInput) step {
	// A pod can stop and a delete delay can end at any moment, so the data is protected first, even
	// if the restart is then refused. A wrong UID forbids all these writes. A plan with another
	// restartErr can still get Retain, but no reservation.
	if !r.hasWrongUID() {
		if s := firstStep(r.plans, r.retainEndangered, r.endCountdown); s.action != stop {
			return s
		}
	}

	// A claim whose pods are already down gets its remaining steps, even after a refusal.
	down := lists.Filter(r.plans, func(p plan) bool {
		return p.restartErr == nil && p.ongoingRestart() != nil && !r.hasDeletionsAhead(p)
	})
	if refusals := r.refusals(); len(refusals) > 0 {
		s := firstStep(down, r.restoreClaim, r.awaitClaim)
		s.refusals = refusals
		return s
	}
	if s := firstStep(down, r.restoreClaim); s.action != stop {
		return s
	}

	// Nothing is deleted until the API server has accepted dry runs of the writes.
	if !input.dryRunsPassed && slices.ContainsFunc(r.plans, r.hasDeletionsAhead) {
		return step{action: sendDryRuns}
	}
	return r.takeTurns()
}

// advance returns the next step for a group of claims that restart together. They all pass each
// stage before any enters the next.
func (r *rescue) advance(group []plan) step {
	// This stage is the same for every plan, because the pods of the whole group stop together.
	stopPods := func(plan) step {
		pods := r.podsToStop(group)
		if len(pods) == 0 {
			return step{}
		}
		return step{action: deletePods, pods: pods}
	}
	return firstStep(group,
		retainInterim,
		recordRestart,
		awaitAvailable,
		removeClaim,
		awaitCloneRelease,
		stopPods,
		r.awaitClaim,
	)
}

// firstStep returns the step of the first stage that has one for any of the plans, or the zero step.
func firstStep(plans []plan, stages ...stage) step {
	for _, stepFor := range stages {
		for _, p := range plans {
			if s := stepFor(p); s.action != stop {
				s.plan = p
				return s
			}
		}
	}
	return step{}
}

// dependencies returns the names of the PVs that must have just been read before the step is taken.
// Reading all PVs for every step would make the requests grow with the square of the number of claims.
func (r *rescue) dependencies(s step) sets.Set[string] {
	names := sets.New[string]()
	for _, p := range r.plansBehind(s) {
		names = names.Union(r.volumeNames(p.request))
	}
	return names
}

// plansBehind returns the plans whose volumes the step depends on.
func (r *rescue) plansBehind(s step) []plan {
	isOwnPlan := func(p plan) bool { return p.request == s.plan.request }
	switch s.action {
	case setRetain, reserveVolume, beginRestart, finishRestart:
		// These writes fail by themselves if the PV has changed.
		return nil
	case deleteClaim, createClaim, restoreManagers:
		return lists.Filter(r.plans, isOwnPlan)
	case deletePods:
		claims := claimsOf(s.pods...)
		return lists.Filter(r.plans, func(p plan) bool { return slices.Contains(claims, p.target.Name) })
	case await:
		// Any claim that waits for kube-controller-manager may be the first that can go on.
		return lists.Filter(r.plans, func(p plan) bool { return isOwnPlan(p) || p.awaitsBinder() })
	case stop, sendDryRuns:
		// These steps are about all plans.
	}
	return r.plans
}

// awaitsBinder reports whether kube-controller-manager has yet to see the plan's reservation, or to
// bind its claim.
func (p plan) awaitsBinder() bool {
	if p.volume == nil {
		return false
	}
	isReservationUnseen := p.state == reserved && !p.isSeenByBinder()
	return isReservationUnseen || p.situation == claimBinding
}
