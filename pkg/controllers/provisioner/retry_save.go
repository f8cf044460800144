package provisioner

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
)

// syncUnsaved retries a PersistentVolume that couldn't be saved after its volume was created. It
// processes the workqueue c.unsaved, whose keys are the UIDs of claims.
func (c *Controller) syncUnsaved(ctx context.Context, uid types.UID) loop.Result {
	return c.withPass(ctx, uid, c.unsaved.Add, func(p *pass) loop.Result {
		c.saveOrder.remove(uid)
		next := c.retrySave(ctx, p)
		if _, unsaved := p.state.(provisioning.Unsaved); unsaved {
			c.saveLimit.countFailure()
			c.saveOrder.add(p.claim)
			return next
		}

		// Whatever rejected the PersistentVolume may now allow others of its namespace too.
		if _, saved := p.state.(provisioning.Saved); saved {
			for _, neighbor := range c.saveOrder.moveAhead(p.claim.Namespace) {
				c.unsaved.Add(neighbor)
			}
		}
		if next != loop.Done() { // Any further work belongs to the queue of claims.
			c.claims.AddAfter(uid, max(next.Delay(), c.retryStart))
		}
		return loop.Done()
	})
}

// retrySave tries again to save the PersistentVolume of the claim, if it is unsaved.
func (c *Controller) retrySave(ctx context.Context, p *pass) loop.Result {
	s, ok := p.state.(provisioning.Unsaved)
	if !ok {
		return loop.Done()
	}
	ctx, span := c.claimSpan(withClaim(ctx, klog.KObj(p.claim)), spanSave, p)
	defer span.End()

	// An administrator or another process may have ended the operation in its Lease.
	c.operations.Confirm(ctx, p.uid)
	if in := c.mustEnd(ctx, p); in != nil {
		return c.step(ctx, p, in)
	}

	in := c.savePV(ctx, p)
	if refused, ok := in.(provisioning.PVRefused); ok && apierr.Refused(refused.Err) {
		in = cmp.Or(c.correctedClass(ctx, p, s), in)
	}
	return c.step(ctx, p, in)
}

// correctedClass handles a rejected PersistentVolume whose StorageClass has changed, which may be the
// fix. It returns the input that makes the state machine send a new CreateVolume request, or else
// nil. The PersistentVolume isn't retried meanwhile, so it must be possible to build that request.
func (c *Controller) correctedClass(ctx context.Context, p *pass, s provisioning.Unsaved) provisioning.Input {
	class := c.reader.ServedClass(s.Plan.Class.Name)
	if !s.Plan.ClassChanged(class) {
		return nil
	}

	ctx, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	claim, err := c.liveClaim(ctx, p)
	if err != nil || provisioning.StandingOf(s.Plan, claim, class, c.node) != provisioning.Living {
		return nil
	}
	// Admission rejects a create before the API server would report that the name is taken. An existing
	// PersistentVolume of that name would end the reopened operation, even if it has another volume.
	if pv, err := c.reader.PV(ctx, s.PV.Name); err != nil || pv != nil {
		return nil
	}

	if in := c.replan(ctx, s.Plan, claim, class); in.Plan != nil {
		return in
	}
	return nil
}

// saveFailed logs and counts a PersistentVolume that was not saved, and returns result unchanged.
func (c *Controller) saveFailed(
	ctx context.Context, s provisioning.Unsaved, result provisioning.Input,
) provisioning.Input {
	c.metrics.saveFailed.Inc()
	logger := volumeLogger(ctx, s.PV.Name, s.Handle)
	logRetry := func(err error) {
		trace.Fail(ctx, err)
		logger.Error(err, "Cannot save PersistentVolume, trying again")
	}

	switch result := result.(type) {
	case provisioning.PVRefused:
		logRetry(result.Err)
	case provisioning.VolumeExtra:
		logRetry(result.Err)
	case provisioning.VolumeInUse:
		trace.Fail(ctx, result.Err)
		logger.Error(result.Err, "Not saving the PersistentVolume, because its volume belongs to another one")
		c.attemptFailed(s.Plan.Claim, provisioning.ReasonBadVolume)
	case provisioning.Abandoned:
		trace.Fail(ctx, errors.New(result.Cause))
	}
	return result
}

// classifySaveError returns the state machine's input after creating the PV has failed with err.
func (c *Controller) classifySaveError(
	ctx context.Context, p *pass, s provisioning.Unsaved, standing provisioning.Standing, err error,
) provisioning.Input {
	refused := provisioning.PVRefused{Err: err, Orphaned: standing == provisioning.Orphaned}
	if !apierrors.IsAlreadyExists(err) {
		refused.Invalid = apierrors.IsInvalid(err)
		refused.Unwanted = c.isUnwanted(ctx, p, s, err)
		return refused
	}

	// An earlier request or another process may have saved the same volume.
	live, readErr := c.reader.PV(ctx, s.PV.Name)
	if live != nil {
		return c.instance.CompareExisting(s.PV, live, refused.Orphaned)
	}
	if readErr != nil {
		refused.Err = fmt.Errorf("%w; and %w", err, readErr)
	}
	return refused
}

// isUnwanted reports whether a PersistentVolume that the API server has rejected with err would be
// deleted with its volume as soon as it was saved. It returns false if err is temporary, if the
// PersistentVolume exists, or if a read fails.
func (c *Controller) isUnwanted(ctx context.Context, p *pass, s provisioning.Unsaved, err error) bool {
	// A 404 for a create comes from something in front of the API server, which would also report
	// the claim as gone.
	if !apierr.Refused(err) || apierrors.IsNotFound(err) {
		return false
	}
	if !s.IsUnwanted(p.cached) { // If the cache is behind, a later retry sees the deletion.
		return false
	}
	if claim, err := c.liveClaim(ctx, p); err != nil || !s.IsUnwanted(claim) {
		return false
	}
	// An earlier request may have succeeded although its response was lost.
	pv, err := c.reader.PV(ctx, s.PV.Name)
	return err == nil && pv == nil
}

// unsavedFlowOf is like flowOf, but for the queue of unsaved PersistentVolumes.
func (c *Controller) unsavedFlowOf(uid types.UID) loop.Flow {
	if c.saveOrder.isAhead(uid) {
		return loop.Flow{Class: string(uid)} // In a class of its own, the claim waits for no other namespace.
	}
	return c.flowOf(uid)
}
