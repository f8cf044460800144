package provisioner

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// recheckAfter is the delay before a check is repeated because the cache lags behind the API server.
const recheckAfter = time.Second

// syncSaved processes a claim whose PersistentVolume was saved. Normally Kubernetes has just bound
// the two, and the controller can forget the claim.
func (c *Controller) syncSaved(ctx context.Context, p *pass, saved provisioning.Saved) loop.Result {
	if p.cachedClaim == nil || p.cachedClaim.Spec.VolumeName != "" {
		return c.forgetSaved(ctx, p, saved)
	}
	if needed, next := c.needsNewVolume(ctx, saved, p.cachedClaim); !needed {
		return next
	}
	return c.provisionIfNeeded(ctx, p)
}

// forgetSaved drops the state of a claim that is bound or gone, once the cache has the claim's
// PersistentVolume. Until then, the state is the only thing that tells the deleter and other claims
// that the volume and its directory are in use.
func (c *Controller) forgetSaved(ctx context.Context, p *pass, saved provisioning.Saved) loop.Result {
	if c.cache.PV(saved.PV) != nil {
		return c.dropState(ctx, p)
	}

	p.awaitsPV = true
	if claim := p.cachedClaim; claim != nil && claim.Spec.VolumeName == saved.PV && claim.Status.Phase != corev1.ClaimLost {
		// The binding shows that the PersistentVolume exists, so the API server needn't be asked.
		return loop.RequeueAfter(recheckAfter)
	}

	// Ask the API server, because the cache never gets a PersistentVolume that was deleted already.
	if pv, err := c.reader.PV(ctx, saved.PV); err != nil || pv != nil {
		return loop.Requeue() // onPV ends the backoff when the cache gets the PersistentVolume.
	}
	return c.dropState(ctx, p)
}

// dropState drops the state of a claim that needs no volume.
func (c *Controller) dropState(ctx context.Context, p *pass) loop.Result {
	if p.state == nil {
		return loop.Done()
	}
	return c.step(ctx, p, provisioning.NotNeeded{})
}

// needsNewVolume reports whether the claim needs another volume, because its saved PV is gone or no
// longer refers to the claim. If needed is false, next tells the workqueue when to retry.
func (c *Controller) needsNewVolume(
	ctx context.Context, saved provisioning.Saved, claim *corev1.PersistentVolumeClaim,
) (needed bool, next loop.Result) {
	// No retry is needed, because the claim is queued when its PersistentVolume is deleted or
	// bound. A PersistentVolume that refers to another claim is of no use to this one.
	if pv := c.cache.PV(saved.PV); pv != nil {
		return !isReservedFor(pv, claim), loop.Done()
	}

	// The caches may lag, so the API server must confirm that the PersistentVolume is missing, and
	// that the claim is neither bound nor being deleted.
	pv, err := c.reader.PV(ctx, saved.PV)
	switch {
	case err != nil:
		return false, loop.Requeue()
	case pv != nil:
		return false, loop.RequeueAfter(recheckAfter)
	}

	live, err := c.reader.Claim(ctx, claim.Namespace, claim.Name, claim.UID)
	switch {
	case err != nil:
		return false, loop.Requeue()
	case live == nil || live.Spec.VolumeName != "" || live.DeletionTimestamp != nil:
		// Keep the state, because the cache may still have an older version of the claim. The
		// informer's event for the newer version queues the claim.
		return false, loop.Done()
	}
	return true, loop.Done()
}

// endPass runs after a worker has processed a claim. It drops what the claim no longer needs.
func (c *Controller) endPass(ctx context.Context, p *pass) {
	c.refreshCachedClaim(p)
	if p.cachedClaim != nil {
		c.forgetEventsIfServed(p.cachedClaim, p.state)
		return
	}

	// The claim is gone. Its delete event may have come during this pass, before the claim had a
	// state. That event then queued nothing, so the state is handled here.
	switch savedState, isSaved := p.state.(provisioning.Saved); {
	case provisioning.Outstanding(p.state), p.awaitsPV:
		// Keep the state. Either a volume may exist that has no PersistentVolume yet, or
		// forgetSaved has already scheduled the next check.
	case isSaved && c.cache.PV(savedState.PV) == nil: // The state is still needed; see forgetSaved.
		c.claimQueue.AddAfter(p.uid, recheckAfter)
	default:
		c.dropState(ctx, p)
	}
	c.forgetClaim(p.uid)
}

// forgetClaim drops what the controller remembers about a claim that is gone. It runs on the delete
// event, and after every pass that finds the claim gone, because a pass may add entries again.
// "Gone" includes the claims that this instance no longer caches, or that don't name this driver yet.
//
// The Controller's other fields drop their entries for the claim elsewhere:
//   - Entries in states, operations, sourceLimiter, saveOrder and both queues end with the claim's state.
//   - Entries in causes are dropped at the next poll, and entries in removedNodes after a second.
//   - The history that rebinder, ownership and deletions still need expires, and is pruned lazily.
//   - Entries in calledAtStop are added only during a shutdown, and end with the process.
func (c *Controller) forgetClaim(uid types.UID) {
	c.rebinder.Forget(uid)
	c.metrics.labels.Forget(uid)
	if c.ownership != nil {
		c.ownership.Forget(uid)
	}

	// An unfinished CreateVolume operation outlives its claim, and needs these entries until it ends.
	if !provisioning.Outstanding(c.states.Get(uid)) {
		c.deletions.Forget(uid)
		c.events.Forget(uid)
		c.failing.remove(uid)
	}
}

// forgetEventsIfServed drops the recorded events of a claim that has a volume and no operation.
func (c *Controller) forgetEventsIfServed(claim *corev1.PersistentVolumeClaim, state provisioning.State) {
	_, saved := state.(provisioning.Saved)
	hasVolume := saved || claim.Spec.VolumeName != ""
	if hasVolume && !provisioning.Outstanding(state) {
		c.events.Forget(claim.UID)
	}
}
