package deleted

import (
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// This file starts the loop of --restart, and turns the way it has ended into a report.

// runRestart serves the requests of --restart, and reports how far each has got.
func (o *undeleteCommand) runRestart(ctx context.Context, u *undeleter) undeleteReport {
	rs := u.newRestarter(o.requests, o.ifUID)
	before := u.rescueFor(rs.input)
	var end restartResult
	if u.dryRun == dryRunNone {
		end = rs.loop(ctx)
	} else {
		end = rs.preview(ctx)
	}

	var results []*result
	for i, p := range end.rescue.plans {
		res := end.resultOf(p, u.retained)
		// The reservation has erased the time of the release, which only the first view still has.
		res.Released = before.newResult(before.plans[i]).Released
		results = append(results, res)
	}
	if u.dryRun == dryRunNone && !end.rescue.hasWrongUID() {
		u.removeShields(ctx, results)
	}

	a := adviser{rescue: end.rescue, request: o.requests[0], results: results}
	report := u.newReport(a.request, results)
	// A wrong UID may mean that this is another cluster, where advice would only confuse.
	if !end.rescue.hasWrongUID() {
		report.addAdvice(a, a.afterRestart(end))
	}
	return report
}

// resultOf returns the result of one plan. retained names the PVs on which the command has set Retain.
func (e restartResult) resultOf(p plan, retained sets.Set[string]) *result {
	res := e.rescue.newResult(p)
	if p.restartErr == nil {
		res.plan = p
	}
	outcome, err := e.outcomeOf(p)
	res.Outcome = outcome
	if res.hasProtected() {
		res.Doubt = e.rescue.remainingDoubt(p)
	}
	res.conclude(err)

	// A Bound claim keeps its volume even without Retain.
	if res.Outcome != outcomeBound {
		e.rescue.reportReverted(res, p.request)
	}
	// A success has ended the countdown. A dry run hasn't, but it describes a real run.
	if res.Success {
		res.DeleteAt = time.Time{}
	}
	// A wrong UID may mean that this is another cluster, whose volumes would only confuse.
	if !e.rescue.hasWrongUID() {
		res.notes = []string{e.rescue.interimVolumeNote(p)}
		e.rescue.describeRelated(res, p.request, retained)
	}
	return res
}

// remainingDoubt returns why the plan's data may be gone after a restart, or "".
func (s *clusterState) remainingDoubt(p plan) string {
	// The deadline in the receipt may well have passed before a claim was bound, and a dry run hasn't
	// set the Retain that would keep an attached volume.
	if p.state == inUse || (s.isEndangered(p.volume) && p.isDetachCertainlyAwaited()) {
		return s.doubtAbout(p.volume)
	}
	if p.safety.covers(s.now) {
		return ""
	}
	return p.safety.doubt
}

// outcomeOf returns how far the plan has got, and the error that says why it got no further. For a
// dry run, it returns what a real run would reach.
func (e restartResult) outcomeOf(p plan) (string, error) {
	if p.restartErr != nil {
		return outcomeRefused, p.restartErr
	}
	for _, refused := range e.refusals {
		if refused.plan.request == p.request {
			return outcomeRefused, errors.New(refused.cause)
		}
	}
	if p.situation == claimBound && p.ongoingRestart() == nil {
		return outcomeBound, nil
	}

	err := e.err
	if err == nil && len(e.refusals) > 0 {
		err = errors.New("the restart was refused for " + e.refusals[0].plan.request.argument())
	}
	wouldGetClaim := p.situation != claimGone || e.rescue.needsRestart(p)
	switch {
	case e.isDryRun && err == nil && wouldGetClaim:
		return outcomeBound, nil
	case err == nil, p.state == reserved, p.state == inUse:
		return outcomeReserved, err
	case deleteguard.Retains(p.pv):
		return outcomeRetained, err
	case len(e.refusals) > 0:
		return outcomeRefused, err
	}
	return outcomeFailed, err
}

// interimVolumeNote says where the data is that was written to a recreated claim before the restart
// replaced it. It returns "" if there is no such volume.
func (s *clusterState) interimVolumeNote(p plan) string {
	if p.volume == nil || p.lastRestart() == nil {
		return ""
	}
	interim := s.volumeByName(p.lastRestart().Interim)
	if interim == nil || interim.state != released || !deleteguard.Retains(interim.pv) {
		return ""
	}
	return fmt.Sprintf("Volume %s is left over. It has the data written while PVC %s was recreated, "+
		"and Retain keeps it until you remove it.", interim.pv.Name, p.target.Name)
}
