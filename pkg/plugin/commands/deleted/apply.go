package deleted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// This file is the main path of plain undelete, which means undelete without --restart.

// run serves the requests, waits for Kubernetes to notice the writes, and returns the report. The
// adviser needs only its request and hasUnresolved.
func (u *undeleter) run(ctx context.Context, requests []request, a adviser) undeleteReport {
	// Only requests that the user has typed can contradict each other.
	var conflicts map[request]error
	if !a.request.all {
		conflicts = u.conflicts(requests)
	}
	results := u.serveAll(ctx, requests, conflicts)
	if u.dryRun == dryRunNone {
		u.finishRepairs(ctx, results)
		u.awaitBinder(ctx, requests, results)
		u.removeShields(ctx, results)
	}
	return u.reportOn(ctx, results, a)
}

// reportOn returns the report of the results, with the advice for each of their namespaces.
func (u *undeleter) reportOn(ctx context.Context, results []*result, a adviser) undeleteReport {
	report := u.newReport(a.request, results)
	a.hasUnresolved = a.hasUnresolved || slices.ContainsFunc(results, (*result).isUnresolved)
	byNamespace := map[string][]*result{}
	for _, res := range results {
		byNamespace[res.Namespace] = append(byNamespace[res.Namespace], res)
	}

	hasOwnSteps := false
	for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		u.readWorkloads(ctx, u.client, namespace)
		a.request.Namespace = namespace
		a.results = byNamespace[namespace]
		a.rescue = u.newRescue(namespace, a.plansToFinish(u.clusterState))
		if report.DryRun {
			// A dry run protects nothing, so following the usual next steps would erase data.
			report.addAdvice(a, []string{repeatForReal})
		} else {
			report.addAdvice(a, a.advise())
			hasOwnSteps = a.giveOwnSteps() || hasOwnSteps
		}
	}
	if hasOwnSteps {
		report.Next = strings.Join(report.advice, " ")
	}
	return report
}

// serveAll returns a result for each request. It refuses the requests that have an error in conflicts.
func (u *undeleter) serveAll(ctx context.Context, requests []request, conflicts map[request]error) []*result {
	// Any pod can stop at any moment, so all volumes are protected before anything else happens.
	protectErrs := u.protect(ctx, requests, conflicts)

	var results []*result
	for _, r := range requests {
		results = append(results, u.serve(ctx, r, protectErrs[r], conflicts[r]))
	}
	return results
}

// serve returns the complete result of one request. protectErr is the request's error from protect,
// and conflict is a reason to refuse the request. Both may be nil.
func (u *undeleter) serve(ctx context.Context, r request, protectErr, conflict error) *result {
	if errors.Is(protectErr, errNameTaken) {
		// The PV that has taken the name must not be reported as the rescued volume.
		res := u.newResult(plan{request: r})
		res.conclude(protectErr)
		return res
	}

	var res *result
	err := u.retryOnConflict(ctx, func() error {
		var err error
		res, err = u.attempt(ctx, r, protectErr, conflict)
		return err
	})
	if r.all && errors.Is(err, errBound) {
		// The claim has its volume back, which is all that --all asks for.
		res.Outcome = outcomeSkipped
	}
	res.conclude(err)

	u.reportReverted(res, r)
	u.describeRelated(res, r, u.retained)
	if u.recreated.Has(res.Volume) && !r.isRepairOf(u.volumeByName(res.Volume)) {
		res.notes = append(res.notes,
			"PersistentVolume "+res.Volume+" was Terminating too, and has been recreated for the same volume.")
	}
	return res
}

// attempt plans the request on the current cluster state, and carries out the plan. Even with an error,
// it returns a result that says how far it got.
func (u *undeleter) attempt(ctx context.Context, r request, protectErr, conflict error) (*result, error) {
	retainErr := u.retain(ctx, r)
	u.readWorkloads(ctx, u.client, r.Namespace)
	p, planErr := u.decide(r)
	res := u.newResult(p)

	if err := cmp.Or(retainErr, protectErr); err != nil {
		return res, err
	}
	if err := cmp.Or(conflict, planErr); err != nil {
		// If objects couldn't be read, the request has failed instead of being refused.
		isReadFailure := errors.Is(err, errPodsUnknown) || errors.Is(err, errAttachmentsUnknown)
		if !isReadFailure {
			res.Outcome = outcomeRefused
		}
		return res, err
	}

	// protect should have recreated any Terminating PV by now.
	awaitsRecreation := r.recreates(p.volume) && !u.recreated.Has(p.pv.Name)
	isStillTerminating := p.situation == volumeTerminating || awaitsRecreation
	switch {
	case isStillTerminating && u.isReverted(p.volume):
		// reportReverted adds the cause.
		return res, errNotRecreated
	case isStillTerminating:
		return res, fmt.Errorf("%w, because it changed while the command ran", errNotRecreated)
	case r.isRepairOf(p.volume):
		// finishRepairs waits for the claim, and corrects the outcome if it isn't Bound. An old doubt
		// isn't reported, because the steps that end it would delete a claim that works.
		res.plan = p
		res.Outcome = outcomeBound
		return res, nil
	case p.retainOnlyReason != nil:
		res.plan = p
		res.Outcome = outcomeRetained
		return res, p.retainOnlyReason
	}
	return res, u.reserve(ctx, p, res)
}
