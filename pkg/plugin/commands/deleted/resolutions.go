package deleted

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file puts a refused restart into words, and tells the user how to resolve the refusal.

// sentence returns the refusal as plain undelete reports it.
func (r refusal) sentence() string {
	if r.isHazard {
		return "Don't restart or redeploy the pods of PVC " + r.plan.target.Name + " yet: " + r.cause + "."
	}
	return "PVC " + r.plan.target.Name + " cannot be replaced automatically: " + r.cause + "."
}

// resolutions returns the paragraphs that say what to do about the refusals.
func (a adviser) resolutions(refusals []refusal) []string {
	advice := []string{a.retainInterimAdvice()}
	given := sets.New[resolution]()
	for _, refused := range refusals {
		// These texts have one command for all claims, which is too long to build for each of them.
		coversAll := refused.resolution == nameCompanions ||
			(refused.resolution == reserveForRedeployment && refused.plan.situation != claimRecreated)
		if coversAll && given.Has(refused.resolution) {
			continue
		}
		if coversAll {
			given.Insert(refused.resolution)
		}
		advice = append(advice, a.resolutionText(refused))
	}
	return appendNew(advice, a.manualResolution(refusals))
}

// retainInterimAdvice gives the commands that set Retain on the current volumes of recreated
// claims, in case the user deletes those claims manually. It returns "" if no volume needs that.
func (a adviser) retainInterimAdvice() string {
	var commands []string
	for _, p := range a.rescue.plans {
		if p.restartErr != nil || p.interim == nil {
			continue
		}
		retainWouldHelp := !deleteguard.Retains(p.interim.pv) && !p.interim.ignoresRetain() && !a.rescue.isReverted(p.interim)
		if retainWouldHelp {
			commands = append(commands, hint.Command(remedy.Retain(p.interim.pv.Name)))
		}
	}

	if len(commands) == 0 {
		return ""
	}
	return "Deleting a recreated PVC can erase the data written since. To keep that data, first run: " +
		strings.Join(commands, " ")
}

// resolutionText says what to do about one refusal. It returns "" if other text already does.
func (a adviser) resolutionText(refused refusal) string {
	p := refused.plan
	switch refused.resolution {
	case statedInCause:
		return ""
	case restartManually, retryOrRestartManually:
		// manualResolution gives the steps for all claims together.
		return ""
	case nameCompanions:
		if advice := a.companionsAdvice(); advice != "" {
			return advice
		}
		// The companions were named, but their requests have failed.
		return "Resolve what is reported for that PVC, and then name all these PVCs in one undelete command."
	case nameAllOrChoosePV:
		return "Name all these PVCs in one undelete command, or write pv/" + p.pv.Name + " to switch only this one."
	case removeOwner:
		return "Remove the pod from the ownerReferences of that PVC, and run undelete again."
	case changeTemplate:
		return "Delete the StatefulSet with --cascade=orphan, which keeps its pods and PVCs. " +
			"Recreate it with a template that the volume fits, and run undelete again."
	case useOwnClaim:
		return a.ownClaimAdvice(p)
	case reserveForRedeployment:
		if p.situation == claimRecreated {
			return "Once the namespace is gone, recreate it and redeploy."
		}
		return "To reserve the volumes for the next deployment, run: " +
			hint.Command(a.commands().ReserveNow(argumentsOf(a.rescue.plans)))
	case contactAdministrator:
		return ifNotPermitted + "."
	case retryLater:
		return "Once that has changed, run undelete again."
	}
	return ""
}

// manualResolution returns the steps of a manual restart. They cover all claims together, because
// the pods of one claim may use others. It returns "" if no refusal calls for a manual restart, or
// if any refusal makes it harmful.
func (a adviser) manualResolution(refusals []refusal) string {
	needed := sets.New[resolution]()
	getsOwnClaim := sets.New[request]()
	for _, refused := range refusals {
		if refused.resolution == useOwnClaim {
			getsOwnClaim.Insert(refused.plan.request)
		} else {
			needed.Insert(refused.resolution)
		}
	}
	// The manual steps leave out the volumes that get a separate claim.
	plans := without(a.rescue.plans, func(p plan) bool { return getsOwnClaim.Has(p.request) })

	areAllManual := sets.New(restartManually, retryOrRestartManually).IsSuperset(needed)
	if len(needed) == 0 || !areAllManual {
		return ""
	}
	if needed.Has(restartManually) {
		return a.finishManually(plans)
	}
	// Waiting is the better choice, so the other one has no command to paste.
	return "Once that has changed, run undelete again. To accept the risk instead, " +
		a.manualSteps(plans, "run undelete with --reserve-now.")
}

// finishManually returns the manual steps with their commands.
func (a adviser) finishManually(plans []plan) string {
	// Once a new claim is Bound, its name would ask for another volume, such as the interim one.
	var volumes []string
	for _, p := range lists.Filter(plans, plan.replacesClaim) {
		volumes = appendNew(volumes, "pv/"+p.pv.Name)
	}
	reserve := "run: " + hint.Command(a.commands().ReserveNow(argumentsOf(plans)))
	steps := "To finish manually, " + a.manualSteps(plans, reserve) +
		" If a new PVC is Lost, because its manifest was saved from the cluster, "

	needsOtherCommand := func(p plan) bool { return p.request.PV == "" || p.state == terminating }
	isLastCommand := !a.request.reserveNow && !a.request.restart && !slices.ContainsFunc(plans, needsOtherCommand)
	if isLastCommand { // It was pasted too early. Printing it again would lead in a circle.
		return steps + "repeat this command then."
	}
	return steps + "run: " + hint.Command(a.commands().Protect(volumes))
}

// manualSteps says how to replace the claims of the plans without --restart. reserve is the first step
// if a volume isn't reserved yet. No step has a command that deletes, because that could be pasted too late.
func (a adviser) manualSteps(plans []plan, reserve string) string {
	plans = lists.Filter(plans, plan.replacesClaim)
	var claims, claimsToDelete []string
	var pinned []*corev1.Pod
	needsReservation := false
	for _, p := range plans {
		claims = append(claims, p.target.Name)
		pinned = append(pinned, a.rescue.pinnedPods(p)...)
		if p.existingClaim.DeletionTimestamp == nil && p.situation == claimRecreated {
			claimsToDelete = append(claimsToDelete, p.target.Name)
		}
		if p.state == terminating && !a.request.reserveNow {
			needsReservation = true
		}
	}
	unpinned := without(a.rescue.podsToStop(plans), sets.New(pinned...).Has)

	var steps []string
	if needsReservation {
		steps = append(steps, reserve)
	}
	if len(pinned) > 0 {
		// Stopping a pinned pod doesn't help, because its replacement would hold the claim too.
		steps = append(steps, "scale the application to zero.")
	}
	steps = appendNew(steps,
		formatNames("delete the PVC[|s] %s.", claimsToDelete),
		formatNames("stop pod[|s] %s in the application's own way.", podNames(unpinned)),
		formatNames("wait for the deleted PVC[|s] %s to go, and redeploy.", claims),
	)
	return strings.Join(steps, " Then ")
}

// ownClaimAdvice says how to get at the plan's volume through a separate claim.
func (a adviser) ownClaimAdvice(p plan) string {
	if p.deletedClaim != nil {
		return "Once the deleted PVC is gone, give the volume a PVC of its own with --as-claim."
	}
	return "To give the old volume a PVC of its own, run: " + a.asClaimCommand(p.pv.Name, p.target.Name)
}

// asClaimCommand returns the undelete command that gives the volume a claim with an unused name.
func (a adviser) asClaimCommand(pvName, oldName string) string {
	claim := types.NamespacedName{Namespace: a.request.Namespace, Name: oldName}
	for a.rescue.claims[claim] != nil || len(a.rescue.byClaim[claim]) > 0 {
		claim.Name += "-old"
	}
	return hint.Command(a.commands().AsClaim(pvName, claim.Name))
}

// argumentsOf returns the command-line arguments with which the plans were requested.
func argumentsOf(plans []plan) []string {
	var arguments []string
	for _, p := range plans {
		arguments = append(arguments, p.request.argument())
	}
	return arguments
}
