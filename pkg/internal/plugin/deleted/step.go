package deleted

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// action is what --restart does next.
type action int

const (
	// stop: nothing is left to do, or step.refusals say why nothing can be done.
	stop action = iota
	// setRetain sets Retain on step.volume.
	setRetain
	// reserveVolume does what plain undelete does, which ends the countdown of a released volume.
	reserveVolume
	// rehearse sends the writes that follow as dry runs.
	rehearse
	// beginRestart reserves the volume, and records the restart in its receipt.
	beginRestart
	deleteClaim
	deletePods
	createClaim
	// restoreManagers gives the new claim the managedFields of the old one.
	restoreManagers
	// finishRestart removes the copy of the claim from the receipt.
	finishRestart
	// await waits for step.awaited.
	await
)

// step is an action with what it applies to.
type step struct {
	action action
	plan   plan
	volume *volume
	pods   []*corev1.Pod
	// awaited completes the words "waiting for".
	awaited string
	// refusals are why no more is deleted. Claims whose pods are down already still get their remaining steps.
	refusals []refusal
}

// order is all that a run of --restart knows besides the cluster. A second run needs nothing from the first.
type order struct {
	requests []request
	// ifUID is the value of --if-uid.
	ifUID []string
	// known has the claims that existed when the run began. It replaces no others, so it cannot go in circles.
	known sets.Set[types.UID]
	// doubts are those of the undeleter.
	doubts    map[string]string
	rehearsed bool
}

var (
	errOtherUID = errors.New("this command was printed for another cluster or another PVC. " +
		"Check your context, and run undelete without --restart and --if-uid to see the current state")
	errReplaced = errors.New("the PVC was replaced while the command ran. Run undelete without --restart to see the current state")
)

// checkUID returns an error if the order was not given for the plan's claim.
func (s *snapshot) checkUID(o order, p plan) error {
	uid := p.oldUID()
	if claim := s.claims[types.NamespacedName{Namespace: p.request.Namespace, Name: p.request.Claim}]; p.situation == noVolume && claim != nil {
		uid = claim.UID
	}
	isListed := slices.ContainsFunc(o.ifUID, func(prefix string) bool { return strings.HasPrefix(string(uid), prefix) })
	switch {
	case len(o.ifUID) > 0 && !isListed:
		return errOtherUID
	case p.replaces() && uid != "" && !o.known.Has(uid):
		return errReplaced
	}
	return nil
}

// rescueFor plans each request of the order.
func (s *snapshot) rescueFor(o order) *rescue {
	conflicts := s.conflicts(o.requests)
	plans := make([]plan, len(o.requests))
	for i, r := range o.requests {
		p, err := s.decide(r)
		p = p.doubting(o.doubts)
		p.err = cmp.Or(s.checkUID(o, p), conflicts[r], err, p.checkRestartable(s.now))
		plans[i] = p
	}
	return s.newRescue(s.namespace, plans)
}

// isMisdirected reports whether --if-uid does not match one of the claims.
func (r *rescue) isMisdirected() bool {
	return slices.ContainsFunc(r.plans, func(p plan) bool { return errors.Is(p.err, errOtherUID) })
}

// next decides the next step. docs/design/undelete.md explains the order.
func (r *rescue) next(o order) step {
	if !r.isMisdirected() {
		if s := firstStep(r.plans, r.retainHeld, r.endCountdown); s.action != stop {
			return s
		}
	}
	down := filter(r.plans, func(p plan) bool { return p.err == nil && p.begun() != nil && !r.hasDeletionsAhead(p) })
	if refusals := r.refusals(); len(refusals) > 0 {
		s := firstStep(down, r.bringBack, r.awaitClaim)
		s.refusals = refusals
		return s
	}
	if s := firstStep(down, r.bringBack); s.action != stop {
		return s
	}
	if !o.rehearsed && slices.ContainsFunc(r.plans, r.hasDeletionsAhead) {
		return step{action: rehearse}
	}
	return r.takeTurns()
}

// advance returns the next step of claims that go together. They all pass each stage before any enters the next.
func (r *rescue) advance(group []plan) step {
	stopPods := func(plan) step {
		pods := r.podsToStop(group)
		return stepIf(len(pods) > 0, step{action: deletePods, pods: pods})
	}
	return firstStep(group, retainInterim, begin, awaitAvailable, removeClaim, awaitCloneRelease, stopPods, r.awaitClaim)
}

// firstStep returns the step of the first stage that has one for any of the plans.
func firstStep(plans []plan, stages ...func(plan) step) step {
	for _, stage := range stages {
		for _, p := range plans {
			if s := stage(p); s.action != stop {
				s.plan = p
				return s
			}
		}
	}
	return step{}
}

func stepIf(needed bool, s step) step {
	if needed {
		return s
	}
	return step{}
}

// retainHeld leaves a PersistentVolume that would vanish to plain undelete, which recreates it.
func (r *rescue) retainHeld(p plan) step {
	v := cmp.Or(slices.DeleteFunc(r.endangered(p.request), (*volume).vanishesWithRetain)...)
	return stepIf(v != nil, step{action: setRetain, volume: v})
}

func (r *rescue) endCountdown(p plan) step {
	if p.err != nil || !p.writes {
		return step{}
	}
	// The volume of a Terminating claim has Retain by now. To reserve it makes the claim Lost, so that
	// waits for its turn, unless Retain was reverted and the pods are stopping anyway.
	cannotWait := r.isReverted(p.volume) && p.onlyRetains == nil
	return stepIf(p.situation != claimTerminating || cannotWait, step{action: reserveVolume})
}

// retainInterim doesn't rely on a delete delay, because the application may have written to that volume for weeks.
func retainInterim(p plan) step {
	return stepIf(p.interim != nil && !guard.Retains(p.interim.pv), step{action: setRetain, volume: p.interim})
}

func begin(p plan) step {
	return stepIf(p.replaces() && p.begun() == nil, step{action: beginRestart})
}

// awaitAvailable waits until kube-controller-manager has seen the reservation. Until then, a new claim gets an empty volume.
func awaitAvailable(p plan) step {
	return stepIf(!p.isOffered(), step{action: await, awaited: "kube-controller-manager to make pv/" + p.pv.Name + " Available"})
}

func removeClaim(p plan) step {
	return stepIf(p.replaces() && p.existing.DeletionTimestamp == nil, step{action: deleteClaim})
}

// awaitCloneRelease keeps the pods running for as long as the claim could not go. The command cannot see clones in other namespaces.
func awaitCloneRelease(p plan) step {
	isHeld := p.replaces() && slices.Contains(p.existing.Finalizers, wellknown.FinalizerCloneSource)
	return stepIf(isHeld, step{action: await, awaited: "the sidecar to remove its finalizer from pvc/" + p.target.Name})
}

// bringBack returns the writes that follow the deletions.
func (r *rescue) bringBack(p plan) step {
	saved := p.begun().Claim
	switch {
	case p.situation == claimGone:
		return stepIf(saved != nil && !r.namespaces[p.target.Namespace].missing, step{action: createClaim})
	case p.binds() && saved != nil && lacksManagers(p.existing, saved.ManagedFields):
		return step{action: restoreManagers}
	}
	return stepIf(p.situation == claimBound, step{action: finishRestart})
}

// awaitClaim waits for Kubernetes to replace the claim. If nothing is going to create it, the reservation is the result.
func (r *rescue) awaitClaim(p plan) step {
	name := p.target.Name
	switch {
	case p.replaces():
		pods := naming("pod[|s] %s to stop", podNames(filter(r.app.users(name), isScheduled)))
		return step{action: await, awaited: cmp.Or(pods, "the deleted pvc/"+name+" to go")}
	case p.situation == claimGone:
		return stepIf(r.app.isFromTemplate(name, r.expected), step{action: await, awaited: "the StatefulSet to recreate pvc/" + name})
	}
	return stepIf(p.situation != claimBound, step{action: await, awaited: "pvc/" + name + " to be Bound"})
}

// dependencies returns the names of the PersistentVolumes that must have been read again before the step is taken. Reading
// all of them for every step would make the requests grow with the square of the number of claims.
func (r *rescue) dependencies(s step) sets.Set[string] {
	matters := func(p plan) bool { return p.request == s.plan.request }
	switch s.action {
	case setRetain, reserveVolume, beginRestart, finishRestart: // The write fails if the PersistentVolume has changed.
		return nil
	case stop, rehearse:
		matters = func(plan) bool { return true }
	case deletePods:
		claims := claimsOf(s.pods)
		matters = func(p plan) bool { return slices.Contains(claims, p.target.Name) }
	case await: // Any claim that waits for kube-controller-manager may be the first to get on.
		matters = func(p plan) bool {
			return p.request == s.plan.request || (p.volume != nil && ((p.state == reserved && !p.isOffered()) || p.situation == claimBinding))
		}
	case deleteClaim, createClaim, restoreManagers:
	}
	names := sets.New[string]()
	for _, p := range filter(r.plans, matters) {
		names = names.Union(r.volumeNames(p.request))
	}
	return names
}
