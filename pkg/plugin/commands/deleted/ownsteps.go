package deleted

import (
	"slices"
	"strings"
)

// The advice for a namespace names all its claims, so repeating it in each result would make the JSON
// grow with the square of their number. This file gives each result only its own steps.

// maxRepeatedSteps is how many results of one group repeat its steps. Any further ones refer to the first.
const maxRepeatedSteps = 10

const (
	// readOtherResults precedes the steps of a group, because a redeployment affects the other claims too.
	readOtherResults = "Read the results of the other PVCs too, before you stop a pod or redeploy."
	// resolveOthersFirst replaces the steps of a group, which could stop the pods of the whole application.
	resolveOthersFirst = "Don't stop any pod, and don't redeploy yet, because the data of another PVC is in danger. " +
		"Follow the steps of that PVC first."
)

// giveOwnSteps replaces the Next of each result with the advice for its group, which has the claims
// that must restart together. It reports whether any result now lacks a part of the advice.
func (a adviser) giveOwnSteps() bool {
	var plans []plan
	resultOf := map[request]*result{}
	for _, res := range a.results {
		if res.plan.volume != nil {
			plans = append(plans, res.plan)
			resultOf[res.plan.request] = res
		}
	}
	groups := a.rescue.groups(plans)
	isOneSmallGroup := len(groups) <= 1 && len(plans) <= maxRepeatedSteps
	if isOneSmallGroup || a.lostPVWarning() != "" {
		return false
	}

	isInDanger := a.rescue.hasHazard()
	for _, group := range groups {
		var results []*result
		for _, p := range group {
			results = append(results, resultOf[p.request])
		}
		a.limitedTo(results).setSteps(isInDanger)
	}
	return true
}

// setSteps sets the Next of the adviser's results, which are one group. isInDanger says that a claim
// in the namespace has a hazard.
func (a adviser) setSteps(isInDanger bool) {
	steps := strings.Join(appendNew([]string{readOtherResults}, a.advise()...), " ")
	if isInDanger && !a.rescue.hasHazard() {
		steps = resolveOthersFirst
	}
	for i, res := range a.results {
		res.Next = steps
		if i >= maxRepeatedSteps {
			res.Next = "Follow the steps of PVC " + a.results[0].Claim + ", which cover this one too."
		}
	}
}

// limitedTo returns an adviser for some of the results, as if the command had named only their claims.
func (a adviser) limitedTo(results []*result) adviser {
	a.results = results
	a.rescue = a.rescue.newRescue(a.request.Namespace, a.plansToFinish(a.rescue.clusterState))
	return a
}

// hasHazard reports whether stopping the pods of any plan would endanger data.
func (r *rescue) hasHazard() bool {
	return slices.ContainsFunc(r.refusals(), func(refused refusal) bool { return refused.isHazard })
}
