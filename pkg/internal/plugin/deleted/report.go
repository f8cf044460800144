package deleted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// run serves the requests of plain undelete, and adds the advice for each of their namespaces.
func (u *undeleter) run(ctx context.Context, requests []request, a adviser) undeleteReport {
	results := u.undelete(ctx, requests, !a.request.all)
	if u.dryRun == dryRunNone {
		u.finishRepairs(ctx, results)
		u.awaitBinder(ctx, requests, results)
	}
	report := u.newReport(a.request, results)
	a.incomplete = a.incomplete || slices.ContainsFunc(results, (*result).isUnresolved)
	byNamespace := map[string][]*result{}
	for _, done := range results {
		byNamespace[done.Namespace] = append(byNamespace[done.Namespace], done)
	}
	for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		u.readWorkloads(ctx, u.client, namespace)
		a.request.Namespace, a.results = namespace, byNamespace[namespace]
		a.rescue = u.newRescue(namespace, a.plansToFinish(u.snapshot))
		if report.DryRun { // Nothing is protected after a dry run, so the next steps would erase data.
			report.addAdvice(a, []string{repeatForReal})
		} else {
			report.addAdvice(a, a.advise())
		}
	}
	return report
}

const repeatForReal = "To make these changes, run the command without --dry-run."

// newReport returns the report without its advice. r has the flags of the command.
func (u *undeleter) newReport(r request, results []*result) undeleteReport {
	report := undeleteReport{Version: query.ReportVersion, DryRun: u.dryRun != dryRunNone, Results: results, now: u.now, namespace: u.namespace}
	for _, done := range results {
		report.Notes = appendNew(report.Notes, done.notes...)
	}
	report.Notes = appendNew(appendNew(nil, report.retainNote()), report.Notes...)

	mayMissData := r.all || slices.ContainsFunc(results, (*result).lacksVolume)
	isForOtherCluster := slices.ContainsFunc(results, func(done *result) bool { return errors.Is(done.err, errOtherUID) })
	if mayMissData && !isForOtherCluster {
		report.Unclaimed = u.unclaimed()
	}
	return report
}

// addAdvice completes the results of the adviser's namespace.
func (r *undeleteReport) addAdvice(a adviser, advice []string) {
	var withoutVolume []string
	for _, done := range filter(a.results, (*result).lacksVolume) {
		withoutVolume = append(withoutVolume, done.Claim)
	}
	r.advice = appendNew(r.advice, advice...)
	r.Notes = appendNew(append(a.overlooked(), a.rescue.volumeNotes(a.request.Namespace, withoutVolume...)...), r.Notes...)
	for _, done := range a.results {
		if errors.Is(done.err, errNeedsOwnClaim) {
			done.Cause += ": " + a.undeleteAsOwnClaim(done.Volume, done.Claim)
		} else if done.plan.volume != nil {
			done.Next = strings.Join(advice, " ")
		}
	}
}

// runRestart serves the requests of --restart, and reports how far each has got.
func (o *undeleteCommand) runRestart(ctx context.Context, u *undeleter) undeleteReport {
	l := u.newRestarter(o.requests, o.ifUID)
	first, run := u.rescueFor(l.order), l.loop
	if u.dryRun != dryRunNone {
		run = l.preview
	}
	end := run(ctx)
	a := adviser{rescue: end.rescue, request: o.requests[0]}
	for i, p := range end.rescue.plans {
		done := end.rescue.newResult(p)
		done.Released = first.newResult(first.plans[i]).Released // The reservation has erased that time.
		if p.err == nil {
			done.plan = p
		}
		var err error
		done.Outcome, err = end.outcomeOf(p, u.dryRun != dryRunNone)
		done.conclude(err)
		if done.Outcome != outcomeBound { // A Bound PVC keeps its volume even without Retain.
			end.rescue.reportReverted(done, p.request)
		}
		if done.Success { // That includes a dry run, which describes a real one.
			done.DeleteAt = time.Time{}
		}
		if !end.rescue.isMisdirected() { // What the command says about another cluster's volumes would only confuse.
			done.notes = []string{end.rescue.leftoverNote(p)}
			end.rescue.describeRelated(done, p.request, u.retained)
		}
		a.results = append(a.results, done)
	}
	report := u.newReport(a.request, a.results)
	if !end.rescue.isMisdirected() {
		report.addAdvice(a, a.afterRestart(end, report.DryRun))
	}
	return report
}

func (u *undeleter) newRestarter(requests []request, ifUID []string) *restarter {
	o := order{requests: requests, ifUID: ifUID, known: sets.New[types.UID](), doubts: u.doubts}
	for _, claim := range u.claims {
		o.known.Insert(claim.UID)
	}
	return &restarter{undeleter: u, order: o, outdated: u.volumeNames(requests...)}
}

// outcomeOf returns how far the plan has got, and why not further. For a dry run, it returns what a real run would reach.
func (e ending) outcomeOf(p plan, isDryRun bool) (string, error) {
	err := e.err
	for _, refused := range e.refusals {
		if refused.plan.request == p.request {
			return outcomeRefused, cmp.Or(p.err, errors.New(refused.cause))
		}
		err = cmp.Or(err, errors.New("the restart was refused for "+refused.plan.request.argument()))
	}
	switch {
	case p.err != nil:
		return outcomeRefused, p.err
	case p.situation == claimBound && p.begun() == nil:
		return outcomeBound, nil
	case isDryRun && err == nil && (p.situation != claimGone || e.rescue.needsRestart(p)):
		return outcomeBound, nil
	case err == nil, p.state == reserved, p.state == inUse:
		return outcomeReserved, err
	case guard.Retains(p.pv):
		return outcomeRetained, err
	case len(e.refusals) > 0:
		return outcomeRefused, err
	}
	return outcomeFailed, err
}

// leftoverNote says where the data is that was written to a recreated claim. It is "" if there is no such volume.
func (s *snapshot) leftoverNote(p plan) string {
	if p.volume == nil || p.lastRestart() == nil {
		return ""
	}
	if v := s.named(p.lastRestart().Interim); v != nil && v.state == released && guard.Retains(v.pv) {
		return fmt.Sprintf("Volume %s is left over. It has the data written while PVC %s was recreated, and Retain keeps it until you remove it.", v.pv.Name, p.target.Name)
	}
	return ""
}
