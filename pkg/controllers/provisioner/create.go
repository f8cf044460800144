package provisioner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// createVolume calls the driver for the operation of the claim.
func (c *Controller) createVolume(ctx context.Context, p *pass) provisioning.Input {
	claim, op := p.claim, p.operation()
	var secretVersion string
	if p.secret != nil {
		secretVersion = p.secret.ResourceVersion
	}

	result := c.callCreate(c.withMigrated(ctx, op.Plan.Translated), p)
	switch in := result.(type) {
	case provisioning.Created:
		c.metrics.provisioned(claim, time.Since(p.start))
		c.observer.VolumeCreated(in.PV.Spec.StorageClassName, in.PV.Spec.NodeAffinity)
	case provisioning.Failed:
		if in.Call == nil && op.Recorded && errors.Is(in.Err, outcome.ErrPostponed) {
			return provisioning.Withdrawn{} // the leader lease is lost, and the next leader has the record
		}
		in.Claim, in.Deleted, in.SecretVersion = claim, provisioning.IsOrphaned(p.cached), secretVersion
		return c.reportFailure(ctx, in)
	case provisioning.VolumeInUse:
		c.reportFailure(ctx, provisioning.Failed{Claim: claim, Err: provisioning.WithReason(provisioning.ReasonBadVolume, in.Err)})
		in.SecretVersion = secretVersion
		return in
	}
	return result
}

// callCreate calls CreateVolume with the request of the plan. It returns Created, Failed, or the input for a volume that is
// unusable and kept.
func (c *Controller) callCreate(ctx context.Context, p *pass) provisioning.Input {
	var failed provisioning.Failed
	op, secrets := p.operation(), cluster.SecretValues(p.secret)
	plan := op.Plan
	requirement, err := c.encoder.Compact(plan.Request.GetAccessibilityRequirements())
	if err != nil {
		failed.Err = fmt.Errorf("encode accessibility requirements: %w", err)
		return failed
	}
	start := time.Now()
	resp, err := c.driver.CreateVolume(ctx, provisioning.RequestWith(plan.Request, requirement, secrets))
	c.readClaim(p)
	known, classified := errors.AsType[*outcome.Error](err)
	if classified && known.Outcome == outcome.Unchanged { // not sent
		failed.Err = err
		return failed
	}
	loop.ObserveCall(ctx, err)
	failed.Call = &provisioning.Call{
		Start: start, Outcome: outcome.OfCreate(err, plan.Reschedulable), Code: outcome.Code(err),
		MayBeRunning: outcome.MayBeRunning(err), CutOff: classified && known.CutOff,
	}
	if err != nil {
		failed.Err = c.withSourcePlace(plan, failed.Call.Outcome, err)
		failed.Call.Outcome = outcome.Of(failed.Err)
		return failed
	}
	p.handle = resp.GetVolume().GetVolumeId()
	if failed.Err = c.sharing.CheckNotDeleted(plan, p.handle); failed.Err != nil {
		failed.Call.Outcome = outcome.Of(failed.Err)
		return failed
	}
	pv, unusable, err := c.settings.NewPV(plan, resp, c.translator)
	switch {
	case unusable != "":
		return c.cleanUpUnusable(ctx, p, *failed.Call, err)
	case err != nil:
		return badVolume(*failed.Call, err)
	}
	c.warnIfUnreachable(p, pv, resp.GetVolume().GetAccessibleTopology())
	return provisioning.Created{PV: pv, Handle: p.handle}
}

// badVolume returns the input for a call that has succeeded without a usable volume.
func badVolume(call provisioning.Call, err error) provisioning.Failed {
	call.Outcome = outcome.Of(err)
	call.MayBeRunning = call.Outcome == outcome.Background // The volume still exists.
	return provisioning.Failed{Call: &call, Err: provisioning.WithReason(provisioning.ReasonBadVolume, err)}
}
