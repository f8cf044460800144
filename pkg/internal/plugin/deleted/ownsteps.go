package deleted

import (
	"strings"
)

// The advice for a namespace names all its claims, so repeating it in each result would make the JSON
// grow with the square of their number. This file gives each result only its own steps.

// maxRepeatedSteps is how many results of one group repeat its steps. Any further ones refer to the first.
const maxRepeatedSteps = 10

// readOtherResults precedes the steps of a group, because a redeployment affects the other claims too.
const readOtherResults = "Before you redeploy, follow the results of the other PVCs too."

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

	for _, group := range groups {
		var results []*result
		for _, p := range group {
			results = append(results, resultOf[p.request])
		}

		steps := strings.Join(appendNew([]string{readOtherResults}, a.limitedTo(results).advise()...), " ")
		for i, res := range results {
			res.Next = steps
			if i >= maxRepeatedSteps {
				res.Next = "Follow the steps of PVC " + results[0].Claim + ", which cover this one too."
			}
		}
	}
	return true
}

// limitedTo returns an adviser for some of the results. The claims of the others still count as named.
func (a adviser) limitedTo(results []*result) adviser {
	a.results = results
	limited := *a.rescue
	limited.plans = a.plansToFinish(limited.snapshot)
	a.rescue = &limited
	return a
}
