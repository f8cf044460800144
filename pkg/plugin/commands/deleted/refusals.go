package deleted

import (
	"slices"
)

// This file has the rules by which a restart is refused. hazards.go and obstacles.go have their
// checks. To handle a new unsafe case, prefer a new rule to more steps.

// refusal is why the pods of one claim aren't restarted.
type refusal struct {
	plan plan
	// cause is a sentence without its capital letter and final period.
	cause      string
	resolution resolution
	// isHazard reports that data is in danger no matter who stops the pods.
	isHazard bool
}

// resolution is what the user can do about a refusal. resolutions.go puts it into words.
type resolution int

const (
	// statedInCause means that the cause already says what to do.
	statedInCause resolution = iota
	// nameCompanions is to name the other deleted claims of the pods too.
	nameCompanions
	// nameAllOrChoosePV is to name the other recreated claims too, or to switch only one as pv/NAME.
	nameAllOrChoosePV
	// removeOwner is to remove a pod from the owners of a claim.
	removeOwner
	// changeTemplate is to recreate the StatefulSet with a template that the volume fits.
	changeTemplate
	// useOwnClaim is to give the volume a separate claim with --as-claim.
	useOwnClaim
	// reserveForRedeployment is to reserve the volumes now, and to redeploy once the namespace has
	// been recreated.
	reserveForRedeployment
	// restartManually is to replace the claims and stop the pods without --restart.
	restartManually
	// retryOrRestartManually is to wait for the cause to end, or to risk a manual restart.
	retryOrRestartManually
	// retryLater is to wait for the cause to end.
	retryLater
	// contactAdministrator is to have somebody with more permissions run the command.
	contactAdministrator
)

// rule is one reason to refuse a restart.
type rule struct {
	// cause returns why the plan is refused, or "" if the rule doesn't apply.
	cause      func(*rescue, plan) string
	resolution resolution
	isHazard   bool
}

// hazards endanger data no matter who stops the pods, so they are reported even if no restart is
// needed.
var hazards = []rule{
	{cause: (*rescue).deletedCompanionCause, resolution: nameCompanions, isHazard: true},
	{cause: (*rescue).unprotectedVolumeCause, resolution: statedInCause, isHazard: true},
	{cause: (*rescue).revertedRetainCause, resolution: statedInCause, isHazard: true},
	{cause: (*rescue).ownedClaimCause, resolution: removeOwner, isHazard: true},
	{cause: (*rescue).templateMisfitCause, resolution: changeTemplate, isHazard: true},
}

// obstacles only keep --restart from working. Only the first cause is reported, so the rules that
// advise a manual restart come after all rules that would make a manual restart harmful.
var obstacles = []rule{
	{cause: (*rescue).terminatingNamespaceCause, resolution: reserveForRedeployment},
	{cause: (*rescue).hostVolumeCause, resolution: statedInCause},
	{cause: (*rescue).doubtfulDataCause, resolution: useOwnClaim},
	{cause: (*rescue).volumeSwitchCause, resolution: useOwnClaim},
	{cause: (*rescue).unreadableObjectCause, resolution: retryLater},
	{cause: (*rescue).recreatedCompanionCause, resolution: nameAllOrChoosePV},
	{cause: (*rescue).foreignOwnerCause, resolution: useOwnClaim},
	{cause: (*rescue).volumeNameCause, resolution: useOwnClaim},
	{cause: (*rescue).earlierReplicaCause, resolution: retryLater},
	{cause: (*rescue).foreignFinalizerCause, resolution: restartManually},
	{cause: (*rescue).unreplacedPodCause, resolution: restartManually},
	{cause: (*rescue).pinnedPodCause, resolution: restartManually},
	{cause: (*rescue).cloneSourceCause, resolution: retryOrRestartManually},
	{cause: (*rescue).stuckPodCause, resolution: retryOrRestartManually},
}

// refusals returns the first refusal of each plan. Nothing may be deleted unless there is none.
func (r *rescue) refusals() []refusal {
	var refusals []refusal
	for _, p := range r.plans {
		if refused, found := r.firstRefusal(p); found {
			refusals = append(refusals, refused)
		}
	}
	return refusals
}

// firstRefusal returns the plan's own error as a refusal, or else the first rule that applies.
func (r *rescue) firstRefusal(p plan) (refused refusal, found bool) {
	if p.restartErr != nil {
		return refusal{plan: p, cause: p.restartErr.Error(), resolution: statedInCause}, true
	}
	for _, rule := range r.rulesFor(p) {
		if cause := rule.cause(r, p); cause != "" {
			return refusal{plan: p, cause: cause, resolution: rule.resolution, isHazard: rule.isHazard}, true
		}
	}
	return refusal{}, false
}

// rulesFor returns the rules that are checked for the plan.
func (r *rescue) rulesFor(p plan) []rule {
	awaitsNewClaim := p.situation == claimGone && !p.createsClaim()
	switch {
	case r.hasDeletionsAhead(p) && r.needsRestart(p):
		return slices.Concat(hazards, obstacles)
	case p.ongoingRestart() != nil:
		// The pods are down already, and a refusal would keep them down.
		return nil
	case p.hasOldClaim(), awaitsNewClaim:
		// No restart is needed, but the user is going to stop the pods or to redeploy.
		return hazards
	}
	return nil
}
