package provisioner

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// syncUnsaved retries a PersistentVolume that couldn't be saved after its volume was created. It
// processes the workqueue c.saveQueue, whose keys are the UIDs of claims.
func (c *Controller) syncUnsaved(ctx context.Context, uid types.UID) loop.Result {
	return c.withPass(ctx, uid, c.saveQueue.Add, func(p *pass) loop.Result {
		c.saveOrder.remove(uid)
		next := c.retrySave(ctx, p)
		if _, isUnsaved := p.state.(provisioning.Unsaved); isUnsaved {
			c.saveLimit.countFailure()
			c.saveOrder.add(p.claim)
			return next
		}

		// The API server has now accepted this PersistentVolume, so it may accept others for the
		// same namespace too. Retry some of them early.
		if _, isSaved := p.state.(provisioning.Saved); isSaved {
			for _, otherClaim := range c.saveOrder.moveAhead(p.claim.Namespace) {
				c.saveQueue.Add(otherClaim)
			}
		}
		if next != loop.Done() { // Any further work belongs to the queue of claims.
			c.claimQueue.AddAfter(uid, max(next.Delay(), c.retryStart))
		}
		return loop.Done()
	})
}

// retrySave tries again to save the PersistentVolume of the claim, if it is unsaved.
func (c *Controller) retrySave(ctx context.Context, p *pass) loop.Result {
	state, ok := p.state.(provisioning.Unsaved)
	if !ok {
		return loop.Done()
	}
	ctx, span := c.claimSpan(withClaim(ctx, klog.KObj(p.claim)), spanSave, p)
	defer span.End()

	// An administrator or another process may have ended the operation in its Lease.
	c.operations.Confirm(ctx, p.uid)
	if input := c.forcedEnd(ctx, p); input != nil {
		return c.step(ctx, p, input)
	}

	input := c.savePV(ctx, p)
	if refused, ok := input.(provisioning.PVRefused); ok && apierr.Refused(refused.Err) {
		input = cmp.Or(c.replanIfClassChanged(ctx, p, state), input)
	}
	return c.step(ctx, p, input)
}

// replanIfClassChanged handles a rejected PersistentVolume whose StorageClass has changed since, because
// the change may be the fix. It returns the input that makes the state machine send a new
// CreateVolume request. The PersistentVolume isn't retried while that request is being tried, so
// replanIfClassChanged returns nil unless the new request can be built.
func (c *Controller) replanIfClassChanged(ctx context.Context, p *pass, state provisioning.Unsaved) provisioning.Input {
	class := c.reader.ServedClass(state.Plan.Class.Name)
	if !state.Plan.ClassChanged(class) {
		return nil
	}

	ctx, cancel := loop.UntilStop(ctx)
	defer cancel()
	claim, err := c.liveClaim(ctx, p)
	if err != nil || provisioning.StandingOf(state.Plan, claim, class, c.node) != provisioning.Living {
		return nil // The claim may no longer need a volume, or is waiting for a node.
	}

	// The rejection doesn't prove that the PersistentVolume is missing, because admission runs
	// before the API server checks the name. If a PersistentVolume with that name exists, it would
	// end the reopened operation, even if it has another volume.
	if pv, err := c.reader.PV(ctx, state.PV.Name); err != nil || pv != nil {
		return nil
	}

	if input := c.replan(ctx, state.Plan, claim, class); input.Plan != nil {
		return input
	}
	return nil
}

// saveFailed logs and counts a PersistentVolume that was not saved, and returns result unchanged.
func (c *Controller) saveFailed(
	ctx context.Context, state provisioning.Unsaved, result provisioning.Input,
) provisioning.Input {
	logger := volumeLogger(ctx, state.PV.Name, state.Handle)
	if extra, lostRace := result.(provisioning.VolumeExtra); lostRace {
		// This is no failure, because the claim has its PersistentVolume.
		logger.Info("Another process has served the PVC, so this volume is not needed", "reason", extra.Err.Error())
		return result
	}

	c.metrics.saveFailed.Inc()
	switch result := result.(type) {
	case provisioning.PVRefused:
		trace.Fail(ctx, result.Err)
		logger.Error(result.Err, "Cannot save PersistentVolume, trying again")
	case provisioning.VolumeInUse:
		trace.Fail(ctx, result.Err)
		logger.Error(result.Err, "Not saving the PersistentVolume, because its volume belongs to another one")
		c.attemptFailed(state.Plan.Claim, provisioning.ReasonBadVolume)
	case provisioning.Abandoned:
		trace.Fail(ctx, errors.New(result.Cause))
	}
	return result
}

// classifySaveError returns the state machine's input after creating the PV has failed with err.
func (c *Controller) classifySaveError(
	ctx context.Context, p *pass, state provisioning.Unsaved, standing provisioning.Standing, err error,
) provisioning.Input {
	refused := provisioning.PVRefused{Err: err, Orphaned: standing == provisioning.Orphaned}
	if !apierrors.IsAlreadyExists(err) {
		refused.Invalid = apierrors.IsInvalid(err)
		refused.Unwanted = c.isUnwanted(ctx, p, state, err)
		return refused
	}

	// An earlier request or another process may have saved the same volume.
	live, readErr := c.reader.PV(ctx, state.PV.Name)
	if live != nil {
		return c.instance.CompareExisting(state.PV, live, refused.Orphaned)
	}
	if readErr != nil {
		refused.Err = fmt.Errorf("%w; and %w", err, readErr)
	}
	return refused
}

// isUnwanted reports whether saving a rejected PersistentVolume would only get it deleted, along
// with its volume. The volume may then be deleted without a PersistentVolume. isUnwanted returns
// false if the rejection, err, is temporary, if the PersistentVolume exists, or if a read fails.
func (c *Controller) isUnwanted(ctx context.Context, p *pass, state provisioning.Unsaved, err error) bool {
	// A 404 for a create comes from something in front of the API server, such as a proxy. The read
	// of the claim below would get a 404 too, and the claim would seem to be gone.
	if !apierr.Refused(err) || apierrors.IsNotFound(err) {
		return false
	}

	// The cache and the API server must both show the deletion. If the cache lags, a later retry
	// sees it.
	if !state.IsUnwanted(p.cachedClaim) {
		return false
	}
	if claim, err := c.liveClaim(ctx, p); err != nil || !state.IsUnwanted(claim) {
		return false
	}

	// An earlier request may have succeeded although its response was lost.
	pv, err := c.reader.PV(ctx, state.PV.Name)
	return err == nil && pv == nil
}

// unsavedFlowOf is like flowOf, but for the queue of unsaved PersistentVolumes.
func (c *Controller) unsavedFlowOf(uid types.UID) loop.Flow {
	if c.saveOrder.isAhead(uid) {
		// Classes take turns in the queue. In a class of its own, the claim waits for no other namespace.
		return loop.Flow{Class: string(uid)}
	}
	return c.flowOf(uid)
}
