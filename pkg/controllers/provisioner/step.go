package provisioner

import (
	"context"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// step feeds the input to the provisioning state machine, and executes the actions that the machine
// returns. If an action has a result, that result is the machine's next input. step updates p.state
// and the table of states, and returns whether and when to retry the claim.
//
// doc.go traces a failure. An ordinary claim makes five transitions, the first four in a single call:
//
//	State      Input      Next state  Action
//	none       Planned    Beginning   RecordOperation (record.go)
//	Beginning  Recorded   Creating    CreateVolume (create.go)
//	Creating   Created    Unsaved     SavePV (save.go)
//	Unsaved    PVExists   Saved       EndOperation, RecordEvent, ReleaseSource
//	Saved      NotNeeded  none        none; forget.go sends this input once the claim is bound
func (c *Controller) step(ctx context.Context, p *pass, input provisioning.Input) loop.Result {
	p.next = loop.Done()
	for input != nil {
		var actions []provisioning.Action
		p.state, actions = c.machine.Step(p.state, input, time.Now())
		c.states.Put(p.uid, p.state)

		input = nil
		for _, action := range actions {
			// The previous action's result would be lost. TestOnlyTheLastActionHasAResult rules
			// this out.
			if input != nil {
				panic("only the last action of a step may have a result")
			}
			input = c.execute(ctx, p, action)
		}
	}

	if op, found := provisioning.OperationOf(p.state); found {
		c.operations.SetProgress(p.uid, op.Progress)
	}
	// If too many operations have outlived their claims, queue the oldest so that a worker ends them.
	for _, surplus := range c.states.EvictOrphans(time.Now()) {
		c.claimQueue.Add(surplus)
	}
	return p.next
}

// execute executes an action, and returns the next input or nil. No action calls step.
func (c *Controller) execute(ctx context.Context, p *pass, action provisioning.Action) provisioning.Input {
	switch action := action.(type) {
	// These actions have a result.
	case provisioning.RecordOperation:
		return c.admitCall(ctx, p)
	case provisioning.CreateVolume:
		return c.createVolume(ctx, p)
	case provisioning.SavePV:
		input := c.savePV(ctx, p)
		// A refusal counts as a failed attempt here, but not during the retries in retry_save.go.
		if _, refused := input.(provisioning.PVRefused); refused {
			c.attemptFailed(p.claim, provisioning.ReasonNotSaved)
		}
		return input
	case provisioning.PrepareCall:
		return c.prepareRetry(ctx, p, action)
	case provisioning.DeleteVolume:
		return c.cleanUpUnsaved(ctx, p, action)
	case provisioning.UnsetNode:
		return c.unsetNode(ctx, p.claim, action.Node)

	// These actions have no result.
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

// requeue translates the state machine's Requeue action into a result for the workqueue.
func requeue(r provisioning.Requeue) loop.Result {
	switch r.Delay {
	case provisioning.DelayBusy:
		return loop.RequeueBusy()
	case provisioning.DelayExactly:
		return loop.RequeueAfter(r.After)
	case provisioning.DelayBackoff: // The return statement below handles this default.
	}
	return loop.Requeue()
}
