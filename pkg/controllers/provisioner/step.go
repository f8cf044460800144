package provisioner

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// step changes the state of the claim according to the input, executes the resulting actions, and returns the result for the claim's key. The
// result of an action is the next input. A nil input changes nothing.
func (w *worker) step(ctx context.Context, claim *corev1.PersistentVolumeClaim, in provisioning.Input) loop.Result {
	next := loop.Done()
	for in != nil {
		state, actions := w.machine.Step(w.states.get(claim.UID), in, time.Now())
		w.states.put(claim.UID, state)
		in = nil
		for _, action := range actions {
			switch action := action.(type) {
			case provisioning.RecordOperation:
				in, next = w.recordOperation(ctx, claim)
			case provisioning.WithdrawOperation:
				w.states.takeAttempt(claim.UID)
				w.operations.Withdraw(claim.UID)
			case provisioning.EndOperation:
				w.operations.End(claim.UID)
			case provisioning.CreateVolume:
				in = w.createVolume(ctx, claim)
			case provisioning.SavePV:
				in = w.savePV(ctx, claim)
				if _, refused := in.(provisioning.PVRefused); refused {
					w.metrics.attemptFailed(claim, provisioning.ReasonNotSaved)
				}
			case provisioning.DeleteVolume:
				in = w.deleteUnsaved(ctx, claim, action.Extra)
			case provisioning.UnsetNode:
				in = w.unsetNode(ctx, claim, action.Node)
			case provisioning.ReleaseSource:
				w.sources.release(ctx, action.Plan)
			case provisioning.RecordEvent:
				w.cfg.Events.Record(claim, action.Event)
			case provisioning.Requeue:
				next = requeue(action)
			}
		}
	}
	return next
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
func (w *worker) notNeeded(ctx context.Context, state provisioning.State) loop.Result {
	if state == nil {
		return loop.Done()
	}
	claim := provisioning.ClaimOf(state)
	if w.cfg.Ownership != nil {
		w.cfg.Ownership.Forget(claim.UID)
	}
	return w.step(ctx, claim, provisioning.NotNeeded{})
}

// fail reports an attempt that failed before the driver was called, and calls step.
func (w *worker) fail(ctx context.Context, claim *corev1.PersistentVolumeClaim, err error) loop.Result {
	return w.step(ctx, claim, w.reportFailure(ctx, provisioning.Failed{Claim: claim, Err: err}))
}

// checkFailed handles an error of operationStore.Check: the operation must not be continued now.
func (w *worker) checkFailed(ctx context.Context, plan *provisioning.Plan, err error) loop.Result {
	logger := klog.FromContext(ctx)
	switch {
	case errors.Is(err, operations.ErrForgotten):
		logger.Info("An administrator has ended the operation, its volume is not managed any more", "driver", w.settings.Driver, "volume", plan.VolumeName())
		return w.step(ctx, plan.Claim, provisioning.OperationEnded{ByAdministrator: true})
	case errors.Is(err, operations.ErrLost):
		logger.Info("Another process has taken over the operation", "volume", plan.VolumeName())
		return w.step(ctx, plan.Claim, provisioning.OperationEnded{})
	}
	logger.Info("Cannot read the Lease of the operation, trying again", "volume", plan.VolumeName(), "err", err.Error())
	return loop.Requeue()
}
