package deleted

import (
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// This file warns about claims that were probably part of the same accident, but that the user
// hasn't named.

// overlookedClaimNotes returns notes about such claims in the adviser's namespace. It leaves out
// the claims that the results or the advice already mention.
func (a adviser) overlookedClaimNotes() []string {
	r := a.rescue
	mentioned := a.claimsWithResult().Insert(a.unnamedCompanions()...)
	var endangered, recreated []string
	for key, volumes := range r.byClaim {
		if key.Namespace != a.request.Namespace || mentioned.Has(key.Name) {
			continue
		}

		switch claim := r.claims[key]; {
		case slices.ContainsFunc(volumes, r.isEndangered) && !r.isFinishedEphemeral(key):
			endangered = append(endangered, key.Name)
		case claim != nil && r.isRecreated(claim):
			recreated = append(recreated, key.Name)
		}
	}
	slices.Sort(endangered)

	var notes []string
	if len(endangered) > 0 {
		notes = append(notes, "Other PVCs in this namespace were deleted too, and are not protected. "+
			"To keep their data, run this before their pods stop: "+hint.Command(a.commands().Protect(endangered)))
	}
	return appendNew(notes,
		a.goneClaimsNote(mentioned.Insert(endangered...)),
		formatNames("PVC[|s] %s [was|were] recreated too, and still [has|have] an earlier volume. "+
			"If data is missing there, name [it|them] in the same undelete command, so that all switch back together.",
			recreated),
	)
}

// maxGoneClaims limits the names in goneClaimsNote. Hourly backups leave dozens.
const maxGoneClaims = 10

// goneClaimsNote names the other deleted claims that a redeployment would bring back empty, except
// those that are mentioned already. Without pods, nothing shows which of them the application needs.
// It returns "" if there are none, or if no plan leads to a redeployment.
func (a adviser) goneClaimsNote(mentioned sets.Set[string]) string {
	r := a.rescue
	if !slices.ContainsFunc(r.plans, r.awaitsRedeployment) {
		return ""
	}

	volumes := r.findVolumes(func(v *volume) bool {
		key := v.claimKey
		if key.Namespace != a.request.Namespace || mentioned.Has(key.Name) {
			return false
		}
		isClaimGone := v.state == released && r.claims[key] == nil
		return isClaimGone && r.awaitsRescue(key) && !v.needsCopy()
	})
	// The latest releases are most likely part of the accident.
	slices.SortStableFunc(volumes, func(x, y *volume) int { return y.releasedAt(r.now).Compare(x.releasedAt(r.now)) })

	var names []string
	for _, v := range volumes {
		names = appendNew(names, v.claimKey.Name)
		if len(names) == maxGoneClaims {
			break
		}
	}
	return formatNames("PVC[|s] %s [was|were] deleted too, and still [has|have] a volume. "+
		"Undelete each PVC that the application needs first, or it comes back empty. "+
		"The command deleted lists them all.", names)
}

// awaitsRedeployment reports whether the plan's claim comes back only when the user redeploys.
func (r *rescue) awaitsRedeployment(p plan) bool {
	isClaimDeleted := p.situation == claimGone || p.situation == claimTerminating
	return isClaimDeleted && !p.createsClaim() && !r.needsRestart(p)
}

// unnamedCompanions returns the deleted claims that share a pod with a named claim, and that the
// command should have named too.
func (a adviser) unnamedCompanions() []string {
	var names []string
	for _, refused := range a.rescue.refusals() {
		if refused.resolution == nameCompanions {
			names = append(names, a.rescue.deletedCompanions(refused.plan)...)
		}
	}
	return without(distinct(names), a.claimsWithResult().Has)
}

// companionsAdvice gives the command that names the unnamed companions too. It returns "" if there
// are none.
func (a adviser) companionsAdvice() string {
	companions := a.unnamedCompanions()
	if len(companions) == 0 {
		return ""
	}
	names := append(argumentsOf(a.rescue.plans), companions...)
	return "Run this now: " + hint.Command(a.commands().Protect(names))
}

// claimsWithResult returns the names of the claims for which the report has a result.
func (a adviser) claimsWithResult() sets.Set[string] {
	names := sets.New[string]()
	for _, res := range a.results {
		names.Insert(res.Claim)
	}
	return names
}
