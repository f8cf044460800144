package provisioner

import (
	"context"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// step feeds the input to the state machine and executes the resulting actions. Their result is the next
// input, until there is none. It returns the result for the claim's key.
//
// doc.go traces a failure. An ordinary claim makes five transitions, the first four in a single call:
//
//	State      Input      Next state  Action
//	none       Planned    Beginning   RecordOperation (record.go)
//	Beginning  Recorded   Creating    CreateVolume (create.go)
//	Creating   Created    Unsaved     SavePV (save.go)
//	Unsaved    PVExists   Saved       EndOperation, RecordEvent, ReleaseSource
//	Saved      NotNeeded  none        none; forget.go sends this input once the claim is bound
func (c *Controller) step(ctx context.Context, p *pass, in provisioning.Input) loop.Result {
	p.next = loop.Done()
	for in != nil {
		var actions []provisioning.Action
		p.state, actions = c.machine.Step(p.state, in, time.Now())
		c.states.Put(p.uid, p.state)

		in = nil
		for _, action := range actions {
			if in != nil { // That result would be lost. TestOnlyTheLastActionHasAResult rules it out.
				panic("only the last action of a step may have a result")
			}
			in = c.execute(ctx, p, action)
		}
	}

	if op, found := provisioning.OperationOf(p.state); found {
		c.operations.SetProgress(p.uid, op.Progress)
	}
	for _, surplus := range c.states.EvictOrphans(time.Now()) {
		c.claims.Add(surplus)
	}
	return p.next
}

// execute executes an action and returns its result, which is the next input; nil for none. No action calls step.
func (c *Controller) execute(ctx context.Context, p *pass, action provisioning.Action) provisioning.Input {
	switch action := action.(type) {
	// These actions have a result.
	case provisioning.RecordOperation:
		return c.record(ctx, p)
	case provisioning.CreateVolume:
		return c.createVolume(ctx, p)
	case provisioning.SavePV:
		in := c.savePV(ctx, p)
		if _, refused := in.(provisioning.PVRefused); refused { // The retries of retry_save.go aren't attempts.
			c.attemptFailed(p.claim, provisioning.ReasonNotSaved)
		}
		return in
	case provisioning.PrepareCall:
		return c.prepareRetry(ctx, p, action)
	case provisioning.DeleteVolume:
		return c.cleanUpUnsaved(ctx, p, action)
	case provisioning.UnsetNode:
		return c.unsetNode(ctx, p.claim, action.Node)

	// These have none.
	case provisioning.WithdrawOperation:
		c.operations.Withdraw(p.uid)
	case provisioning.EndOperation:
		c.forgetLeaseEvents(p.uid)
		c.operations.EndAt(p.uid, action.HoldUntil)
		c.deletions.Forget(p.uid)
	case provisioning.ReleaseSource:
		c.sources.Release(ctx, action.Plan)
	case provisioning.RecordEvent:
		c.recordEvent(p, action.Event)
	case provisioning.Report:
		c.report(ctx, p, action)
	case provisioning.Requeue:
		p.next = requeue(action)
	}
	return nil
}

func requeue(r provisioning.Requeue) loop.Result {
	switch r.Delay {
	case provisioning.DelayBusy:
		return loop.RequeueBusy()
	case provisioning.DelayExactly:
		return loop.RequeueAfter(r.After)
	case provisioning.DelayBackoff: // This is the default, below.
	}
	return loop.Requeue()
}
