package provisioner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// createVolume calls the driver's CreateVolume and updates the metrics. It returns the next input
// for the state machine, which is normally Created.
func (c *Controller) createVolume(ctx context.Context, p *pass) provisioning.Input {
	result := c.callCreate(c.withMigrated(ctx, p.operation().Plan.Translated), p)
	created, ok := result.(provisioning.Created)
	if !ok {
		return c.createFailed(ctx, p, result)
	}

	c.failing.remove(p.uid)
	c.metrics.provisioned(p.claim, time.Since(p.start))
	c.observer.VolumeCreated(created.PV.Spec.StorageClassName, created.PV.Spec.NodeAffinity)
	return created
}

// callCreate calls CreateVolume with the request of the plan.
func (c *Controller) callCreate(ctx context.Context, p *pass) provisioning.Input {
	plan := p.operation().Plan
	requirement, err := c.encoder.Compact(plan.Request.GetAccessibilityRequirements())
	if err != nil {
		return provisioning.Failed{Err: fmt.Errorf("encode accessibility requirements: %w", err)}
	}

	creation := c.deletions.BeginCreation(p.uid) // This tracks the deletions that overlap the call.
	defer creation.End()
	start := time.Now()
	resp, err := c.driver.CreateVolume(ctx,
		provisioning.RequestWith(plan.Request, requirement, cluster.SecretValues(p.secret)))
	c.refreshCachedClaim(p) // The claim may have been bound or deleted during the call.

	call, wasSent := describeCall(plan, start, err)
	if !wasSent {
		return provisioning.Failed{Err: err}
	}

	call.ReusedSecret = p.reusesSecret
	c.reader.Secrets.ObserveCall(p.secret, err)
	c.observeCall(ctx, p, err)
	if err != nil {
		return failedCall(call, c.withSourcePlace(plan, call.Outcome, err))
	}

	p.handle = resp.GetVolume().GetVolumeId()
	// A driver that reuses handles may have returned a volume that it is also deleting.
	if err := c.sharing.CheckNotDeleted(ctx, plan, creation, p.handle); err != nil {
		return failedCall(call, err)
	}
	return c.acceptVolume(ctx, p, call, resp)
}

// observeCall tells the workqueue how the driver has responded. After a success, the workqueue may
// retry other failing claims of the class before their backoff ends.
func (c *Controller) observeCall(ctx context.Context, p *pass, err error) {
	// Some calls say little about the other claims of their class. A clone or restore can fail because
	// of its source, and nobody is waiting for the volume of a claim that is bound or deleted.
	isTypical := p.operation().Plan.Request.GetVolumeContentSource() == nil && !claimstate.IsBoundOrDeleted(p.cachedClaim)
	// An administrator who has raised the backoff above its default wants fewer calls.
	wantsFewerCalls := c.retryStart > backoff.DefaultStart || c.retryMax > backoff.DefaultMax
	if isTypical && !wantsFewerCalls {
		loop.ObserveTypicalCall(ctx, err)
	} else {
		loop.ObserveCall(ctx, err)
	}
}

// acceptVolume checks the volume that the driver has returned, and builds its PersistentVolume.
func (c *Controller) acceptVolume(
	ctx context.Context, p *pass, call provisioning.Call, resp *csi.CreateVolumeResponse,
) provisioning.Input {
	plan := p.operation().Plan
	pv, unusableHandle, err := c.settings.NewPV(plan, resp, c.translator)
	switch {
	case unusableHandle != "": // The volume exists, but doesn't fit the request.
		return c.cleanUpUnusable(ctx, p, call, err)
	case err != nil: // The response has no handle, so there is nothing to clean up.
		return badVolume(call, err)
	}

	c.warnIfUnreachable(p, pv, resp.GetVolume().GetAccessibleTopology())
	return provisioning.Created{PV: pv, Handle: p.handle}
}

// describeCall translates the result of CreateVolume for the state machine. wasSent is false if the
// call never left this process, which the outcome Unchanged indicates.
func describeCall(plan *provisioning.Plan, start time.Time, err error) (call provisioning.Call, wasSent bool) {
	outcomeErr, hasOutcome := errors.AsType[*outcome.Error](err)
	if hasOutcome && outcomeErr.Outcome == outcome.Unchanged {
		return provisioning.Call{}, false
	}
	return provisioning.Call{
		Start:        start,
		Outcome:      outcome.OfCreate(err, plan.Reschedulable),
		Code:         outcome.Code(err),
		MayBeRunning: outcome.MayBeRunning(err),
		CutOff:       hasOutcome && outcomeErr.CutOff,
	}, true
}

// failedCall returns the state machine's input for a call that counts as failed with err.
func failedCall(call provisioning.Call, err error) provisioning.Failed {
	call.Outcome = outcome.Of(err)
	return provisioning.Failed{Call: &call, Err: err}
}

// badVolume returns the input for a call that has succeeded, but has returned no usable volume.
func badVolume(call provisioning.Call, err error) provisioning.Failed {
	call.Outcome = outcome.Of(err)
	// The outcome Background means that the volume still exists, so the request must be repeated.
	call.MayBeRunning = call.Outcome == outcome.Background
	return provisioning.Failed{Call: &call, Err: provisioning.WithReason(provisioning.ReasonBadVolume, err)}
}

// createFailed logs and counts a call that gave the claim no volume. It returns result, after
// adding what the state machine needs to know about the claim and the Secret.
func (c *Controller) createFailed(ctx context.Context, p *pass, result provisioning.Input) provisioning.Input {
	var secretVersion string
	if p.secret != nil {
		secretVersion = p.secret.ResourceVersion
	}

	switch in := result.(type) {
	case provisioning.Failed:
		if in.Call == nil && p.operation().Recorded && errors.Is(in.Err, outcome.ErrPostponed) {
			// The call wasn't sent, because this process may have lost the leader lease. The operation
			// is recorded in a Lease, so the next leader can continue it.
			return provisioning.Withdrawn{}
		}
		c.causes.AwaitSecret(p.operation().Plan, p.secret, nil) // New data in the Secret may queue the claim.
		in.Claim = p.claim
		in.Deleted = claimstate.IsBoundOrDeleted(p.cachedClaim)
		in.SecretVersion = secretVersion
		return c.noteFailure(ctx, in)
	case provisioning.VolumeInUse:
		c.noteFailure(ctx, provisioning.Failed{
			Claim: p.claim,
			Err:   provisioning.WithReason(provisioning.ReasonBadVolume, in.Err),
		})
		in.SecretVersion = secretVersion
		return in
	}
	return result
}
