package deleted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file reserves a volume for the next claim of a name, and checks that the reservation holds.

// reserve carries out the plan, and records in res how far it got.
func (u *undeleter) reserve(ctx context.Context, p plan, res *result) error {
	res.Claim = p.target.Name
	stored := p.pv
	if p.needsWrite {
		var err error
		stored, err = u.write(ctx, p.pv, p.reservePatch(p.ongoingRestart()))
		if err != nil {
			return err
		}
	}

	res.Outcome = outcomeReserved
	res.DeleteAt = time.Time{}
	doubt := u.confirmInTime(ctx, p)
	res.Doubt = cmp.Or(doubt, p.nodeLoss)
	u.doubts[p.pv.Name] = doubt
	res.notes = []string{p.sidecarNote()}

	// A webhook can revert Retain on any write. But the response to a dry run also lacks a Retain
	// that was only set by an earlier dry run.
	isRetainOnlyADryRun := u.dryRun != dryRunNone && u.retained.Has(p.pv.Name)
	if deleteguard.Retains(p.pv) && !deleteguard.Retains(stored) && !isRetainOnlyADryRun {
		u.reverted.Insert(p.pv.Name)
		p.pv = stored
	}
	if risk := u.namespaceRisk(p.volume); risk != "" && p.lacksClaim() {
		res.notes = append(res.notes, "The "+risk+".")
	}

	if err := u.finishReservation(ctx, p); err != nil {
		return err
	}
	if p.bindsClaim() || p.createsClaim() {
		res.Outcome = outcomeBound
	}
	if res.Doubt != "" {
		p.safety = safety{doubt: res.Doubt}
	}
	res.plan = p
	return nil
}

// confirmInTime returns why the data may be gone although the reservation has succeeded, or "" if
// it came in time. A sidecar that isn't allowed to write PVs deletes a volume without marking its
// PV, so the success of a conditional write alone proves nothing.
func (u *undeleter) confirmInTime(ctx context.Context, p plan) (doubt string) {
	writtenAt := u.client.now()
	if !p.safety.covers(writtenAt) {
		return u.recordDoubt(ctx, p, safety{doubt: p.safety.doubt})
	}
	reliesOnClass := p.state == released && !deleteguard.Retains(p.pv) && !shield.Has(p.pv) && p.class != nil
	if !reliesOnClass {
		return ""
	}

	// Somebody may have shortened the delete delay since the class was read.
	var classes locate.Classes
	err := retryBriefly(ctx, func() (err error) {
		classes, err = locate.ReadClasses(ctx, u.client)
		return err
	})
	if err != nil {
		doubt := fmt.Sprintf("its delete delay cannot be confirmed: %v", err)
		return u.recordDoubt(ctx, p, safety{doubt: doubt, released: p.releasedAt(u.now)})
	}
	current := *p.volume
	current.class = cmp.Or(classes[p.class.Name], p.class)
	if confirmed := current.safetyAt(u.now); !confirmed.covers(writtenAt) {
		return u.recordDoubt(ctx, p, safety{doubt: confirmed.doubt})
	}
	return ""
}

// recordDoubt removes the deadline from the receipt that the plan has just written, because a repeated
// run would trust it. It returns the doubt to report.
func (u *undeleter) recordDoubt(ctx context.Context, p plan, doubtful safety) string {
	if !p.needsWrite || p.safety.until.IsZero() {
		return doubtful.doubt
	}

	p.safety = doubtful
	err := retryBriefly(ctx, func() error {
		_, err := u.write(ctx, p.pv, withReceipt(p.newReceipt(p.ongoingRestart()), anyVersion))
		return err
	})
	if err != nil {
		return doubtful.doubt + ", which another run of this command might not notice"
	}
	return doubtful.doubt
}

// finishReservation creates the claim of --as-claim. Otherwise, if pv/NAME chose among several
// volumes and no claim asks for this one, it checks that no other volume was reserved for the name
// in the meantime.
func (u *undeleter) finishReservation(ctx context.Context, p plan) error {
	if p.createsClaim() {
		return u.createOwnClaim(ctx, p)
	}
	isChosenAmongSeveral := p.request.PV != "" && len(u.byClaim[p.target]) > 1
	if !isChosenAmongSeveral || p.bindsClaim() {
		return nil
	}

	// No write can be conditional on two objects, so somebody may have chosen another volume at the
	// same moment.
	pvs, err := listPVs(ctx, u.client)
	if err != nil {
		return fmt.Errorf("look for a second reservation: %w", err)
	}
	return checkNoOtherReservation(pvs, p.pv.Name, p.target)
}

// createOwnClaim creates the claim that --as-claim asks for.
func (u *undeleter) createOwnClaim(ctx context.Context, p plan) error {
	if u.namespaces[p.target.Namespace].isMissing {
		return fmt.Errorf("the PVC was not created: create namespace %s, and run the command again", p.target.Namespace)
	}
	if u.dryRun == dryRunClient {
		return nil
	}

	claim := undo.ClaimFor(p.pv, p.target.Name)
	opts := metav1.CreateOptions{DryRun: u.dryRun.option()}
	if _, err := u.client.CoreV1().PersistentVolumeClaims(p.target.Namespace).Create(ctx, claim, opts); err != nil {
		return fmt.Errorf("the PVC was not created: %w. Fix the cause, and run the command again", err)
	}
	return nil
}

// binderTimeout is how long plain undelete waits for kube-controller-manager, for all reservations
// together. It is two of that controller's resync periods.
const binderTimeout = 30 * time.Second

var errNotAvailable = errors.New("kube-controller-manager has not been seen to make the volume Available, " +
	"so a new PVC could still get an empty one")

// awaitBinder waits until kube-controller-manager has seen the reservations, because only then is
// it safe to redeploy. A result whose reservation isn't seen in time becomes a failure.
func (u *undeleter) awaitBinder(ctx context.Context, requests []request, results []*result) {
	waiting := lists.Filter(results, func(res *result) bool {
		isReserved := res.err == nil && res.Outcome == outcomeReserved
		// If a restart has to follow, that restart does the waiting.
		return isReserved && !u.newRescue(res.Namespace, nil).needsRestart(res.plan)
	})

	ctx, cancel := context.WithTimeout(ctx, binderTimeout)
	defer cancel()
	for round := 1; len(waiting) > 0 && ctx.Err() == nil; round++ {
		pause(ctx, round)
		// After an error, the results keep waiting, and the next round tries again.
		if err := u.refresh(ctx, requests, u.volumeNames(requests...)); err == nil {
			waiting = u.updateWaiting(waiting)
		}
	}

	for _, res := range waiting {
		res.conclude(errNotAvailable)
	}
}

// updateWaiting gives a current plan to each result whose reservation the binder has seen, and
// returns the other results.
func (s *clusterState) updateWaiting(waiting []*result) (stillWaiting []*result) {
	for _, res := range waiting {
		v := s.volumeByName(res.Volume)
		if v == nil || !v.isSeenByBinder() {
			stillWaiting = append(stillWaiting, res)
			continue
		}
		// A new claim may have appeared in the meantime, and got this volume or an empty one.
		res.plan = s.newPlan(v, res.plan.request)
	}
	return stillWaiting
}
