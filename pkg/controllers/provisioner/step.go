package provisioner

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// attempt has the data of one pass through the state machine that is not part of the state.
type attempt struct {
	claim  *corev1.PersistentVolumeClaim
	start  time.Time
	secret *corev1.Secret // nil for none
	next   loop.Result    // for the claim's key
}

// step changes the state of the claim according to the input, executes the resulting actions, and returns the result
// for the claim's key. A nil input changes nothing.
func (c *Controller) step(ctx context.Context, claim *corev1.PersistentVolumeClaim, in provisioning.Input) loop.Result {
	return c.stepAttempt(ctx, &attempt{claim: claim, start: time.Now()}, in)
}

func (c *Controller) stepAttempt(ctx context.Context, a *attempt, in provisioning.Input) loop.Result {
	uid := a.claim.UID
	for in != nil {
		state, actions := c.machine.Step(c.states.get(uid), in, time.Now())
		c.states.put(uid, state)
		in = nil
		for _, action := range actions {
			in = c.execute(ctx, a, action)
		}
	}
	if op, open := provisioning.OperationOf(c.states.get(uid)); open {
		c.operations.SetProgress(uid, op.Progress)
	}
	if oldest, evicted := c.states.evictOrphan(); evicted {
		c.claims.Add(oldest)
	}
	return a.next
}

// execute executes an action and returns its result, which is the next input; nil for none.
func (c *Controller) execute(ctx context.Context, a *attempt, action provisioning.Action) provisioning.Input {
	switch action := action.(type) {
	case provisioning.RecordOperation:
		return c.recordOperation(ctx, a.claim)
	case provisioning.WithdrawOperation:
		c.operations.Withdraw(a.claim.UID)
	case provisioning.EndOperation:
		c.operations.EndAt(a.claim.UID, action.HoldUntil)
	case provisioning.PrepareCall:
		return c.prepareRetry(ctx, a, action)
	case provisioning.CreateVolume:
		return c.createVolume(ctx, a)
	case provisioning.SavePV:
		in := c.savePV(ctx, a.claim)
		if _, refused := in.(provisioning.PVRefused); refused {
			c.metrics.attemptFailed(a.claim, provisioning.ReasonNotSaved)
		}
		return in
	case provisioning.DeleteVolume:
		return c.deleteUnsaved(ctx, a.claim, action.Extra)
	case provisioning.UnsetNode:
		return c.unsetNode(ctx, a.claim, action.Node)
	case provisioning.ReleaseSource:
		c.sources.release(ctx, action.Plan)
	case provisioning.RecordEvent:
		c.events.Record(a.claim, action.Event)
	case provisioning.Report:
		c.report(ctx, action)
	case provisioning.Requeue:
		a.next = requeue(action)
	}
	return nil
}

func requeue(r provisioning.Requeue) loop.Result {
	switch r.Delay {
	case provisioning.DelayBusy:
		return loop.RequeueBusy()
	case provisioning.DelayExactly:
		return loop.RequeueAfter(r.After)
	case provisioning.DelayBackoff:
	}
	return loop.Requeue()
}

// notNeeded drops the state of a claim that needs no volume.
func (c *Controller) notNeeded(ctx context.Context, state provisioning.State) loop.Result {
	if state == nil {
		return loop.Done()
	}
	claim := provisioning.ClaimOf(state)
	if c.ownership != nil {
		c.ownership.Forget(claim.UID)
	}
	return c.step(ctx, claim, provisioning.NotNeeded{})
}

// fail reports an attempt that failed before the driver was called, and calls step.
func (c *Controller) fail(ctx context.Context, claim *corev1.PersistentVolumeClaim, err error) loop.Result {
	return c.step(ctx, claim, c.reportFailure(ctx, provisioning.Failed{Claim: claim, Err: err}))
}

// The names of spans.
const (
	spanProvision = "provision" // an attempt to create the volume
	spanPlan      = "plan"      // the reads and decisions of an attempt
	spanSave      = "save"      // a retry to save the PersistentVolume
)

// claimSpan starts a span in the trace of the claim. The span is nil without tracing.
func (c *Controller) claimSpan(
	ctx context.Context, name string, claim *corev1.PersistentVolumeClaim,
) (context.Context, *trace.Span) {
	if c.tracer == nil {
		return ctx, nil
	}
	pvName, _ := c.settings.ClaimVolumeName(claim)
	if op, open := provisioning.OperationOf(c.states.get(claim.UID)); open {
		pvName = op.Plan.VolumeName() // the flags may have changed since
	}
	return c.tracer.Start(ctx, name, trace.Subject{
		UID: string(claim.UID), Namespace: claim.Namespace, Claim: claim.Name, PV: pvName, Class: volume.ClassName(claim),
		Driver: c.settings.Driver,
	})
}
