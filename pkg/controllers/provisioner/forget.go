package provisioner

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// recheckAfter is the delay before a check is repeated because the cache lags behind the API server.
const recheckAfter = time.Second

// syncSaved processes a claim whose PersistentVolume was saved. Normally Kubernetes has just bound
// the two, and the controller can forget the claim.
func (c *Controller) syncSaved(ctx context.Context, p *pass, s provisioning.Saved) loop.Result {
	if p.cached == nil || p.cached.Spec.VolumeName != "" {
		return c.forgetSaved(ctx, p, s)
	}
	if needed, next := c.needsNewVolume(ctx, s, p.cached); !needed {
		return next
	}
	return c.provisionIfNeeded(ctx, p)
}

// forgetSaved drops the state of a claim that is bound or gone, but not before the cache has its PV.
// Until then, only the state tells the deleter and other claims that volume and directory are in use.
func (c *Controller) forgetSaved(ctx context.Context, p *pass, s provisioning.Saved) loop.Result {
	if c.cache.PV(s.PV) != nil {
		return c.notNeeded(ctx, p)
	}

	p.awaitsPV = true
	if claim := p.cached; claim != nil && claim.Spec.VolumeName == s.PV && claim.Status.Phase != corev1.ClaimLost {
		// The binding shows that the PersistentVolume exists, so the API server needn't be asked.
		return loop.RequeueAfter(recheckAfter)
	}

	// The PersistentVolume may have been deleted already, and then the cache never gets it.
	if pv, err := c.reader.PV(ctx, s.PV); err != nil || pv != nil {
		return loop.Requeue() // onPV ends the backoff when the cache gets the PersistentVolume.
	}
	return c.notNeeded(ctx, p)
}

// notNeeded drops the state of a claim that needs no volume.
func (c *Controller) notNeeded(ctx context.Context, p *pass) loop.Result {
	if p.state == nil {
		return loop.Done()
	}
	return c.step(ctx, p, provisioning.NotNeeded{})
}

// needsNewVolume reports whether the claim needs another volume, because its saved PV is gone or no
// longer refers to it. If not, next tells the workqueue when to retry. The caches may lag, so the API
// server must confirm that a PV is missing, and that its claim is neither bound nor being deleted.
func (c *Controller) needsNewVolume(
	ctx context.Context, s provisioning.Saved, claim *corev1.PersistentVolumeClaim,
) (needed bool, next loop.Result) {
	// No retry is needed, because the claim is queued when its PersistentVolume is deleted or
	// bound. A PersistentVolume that refers to another claim is of no use to this one.
	if pv := c.cache.PV(s.PV); pv != nil {
		return !isReservedFor(pv, claim), loop.Done()
	}

	pv, err := c.reader.PV(ctx, s.PV)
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
	c.readClaim(p)
	if p.cached != nil {
		c.forgetEventsIfServed(p.cached, p.state)
		return
	}

	// The delete event may have come during the pass, before there was a state to queue the claim for.
	switch s, saved := p.state.(provisioning.Saved); {
	case provisioning.Outstanding(p.state), p.awaitsPV:
		// Keep the state. Either a volume may exist that has no PersistentVolume yet, or
		// forgetSaved has already scheduled the next check.
	case saved && c.cache.PV(s.PV) == nil: // The state is still needed; see forgetSaved.
		c.claims.AddAfter(p.uid, recheckAfter)
	default:
		c.notNeeded(ctx, p)
	}
	c.forgetClaim(p.uid)
}

// forgetClaim drops what the controller remembers about a claim that is gone. It runs on the delete
// event, and after every pass that finds the claim gone, because a pass may add entries again.
// "Gone" includes the claims that this instance no longer caches, or that don't name this driver yet.
//
// The other entries are dropped elsewhere:
//   - Those in states, operations, sourceLimiter, saveOrder and both queues end with the claim's state.
//   - Those in causes are dropped at the next poll, and those in givenBack after a second.
//   - The history that rebinder, ownership and deletions still need expires, and is pruned lazily.
//   - Those in calledAtStop are added only during a shutdown, and end with the process.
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
