package provisioner

import (
	"cmp"
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// syncClaim processes the claim with the UID, which a worker has taken from the workqueue. The
// result tells the workqueue whether and when to retry.
func (c *Controller) syncClaim(ctx context.Context, uid types.UID) loop.Result {
	// Acquire blocks only during a shutdown, when the shutdown tasks share this limit with the workers.
	if c.busyWorkers.Acquire(ctx, 1) != nil {
		return loop.Requeue()
	}
	defer c.busyWorkers.Release(1)

	// If the claim has just become Bound, the rebinder may have to report on its earlier volumes.
	rebindResult := c.rebinder.Conclude(ctx, uid)

	return c.withPass(ctx, uid, c.claimQueue.Add, func(p *pass) loop.Result {
		defer func() {
			// The calls for one data source may be limited. Release the claim's share of that
			// limit, unless the claim is still waiting and must keep its place in line.
			if !p.awaitsTurn {
				c.sourceLimiter.Release(uid, p.operation())
			}
		}()

		next := c.sync(ctx, p)
		// A PersistentVolume that couldn't be saved is retried in another queue; see retry_save.go.
		if _, isUnsaved := p.state.(provisioning.Unsaved); isUnsaved {
			c.saveOrder.add(p.claim)
			c.saveQueue.Add(uid)
			next = loop.Done()
		}
		if next == loop.Done() {
			return rebindResult // The rebinder may still need a retry.
		}
		return next
	})
}

// sync chooses what to do from the provisioning state of the claim. An ordinary claim first has no
// state, and gets its volume. When it is synced again, it has the state Saved, and is forgotten once
// it is bound.
func (c *Controller) sync(ctx context.Context, p *pass) loop.Result {
	if err := c.resumeIfRecovered(ctx, p); err != nil {
		return loop.Requeue()
	}
	if p.claim != nil {
		ctx = withClaim(ctx, klog.KObj(p.claim))
	}
	// Wait briefly if a node that was just removed from the claim is selected again.
	if pause := c.removedNodes.pause(p.cachedClaim); pause > 0 {
		return loop.RequeueAfter(pause)
	}

	switch s := p.state.(type) {
	case provisioning.Saved:
		return c.syncSaved(ctx, p, s)
	case provisioning.Uncertain:
		return c.retryCreate(ctx, p, s)
	case provisioning.Unsaved:
		return loop.Done() // The queue of unsaved PersistentVolumes retries it.
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode:
		// The claim has no CreateVolume operation, so the code below decides whether to start one.
	case provisioning.Beginning, provisioning.Creating:
		// These states can't occur here, because they end before a worker releases the lock.
	}

	if p.cachedClaim == nil { // The claim is gone, or doesn't name this driver yet.
		next := c.dropState(ctx, p)
		return cmp.Or(c.rebinder.SyncUnassigned(ctx, p.uid), next)
	}
	// A pre-release of this sidecar may have left its marker on the claim; see resume_marker.go.
	if marker, marked := c.formerMarkerOf(p.cachedClaim); marked && p.state == nil {
		return c.syncFormerMarker(ctx, p, marker)
	}
	return c.provisionIfNeeded(ctx, p)
}

// provisionIfNeeded starts an attempt if the claim, which has no operation, needs a new volume now.
func (c *Controller) provisionIfNeeded(ctx context.Context, p *pass) loop.Result {
	class := c.cache.Class(volume.ClassName(p.cachedClaim))
	if state, ok := p.state.(provisioning.Blocked); ok { // The last request can't succeed without a change.
		if blocked, next := c.pauses.StillBlocked(ctx, state, p.cachedClaim, class); blocked {
			return next
		}
	}

	claim, existingPV, err := c.reader.Current(ctx, p.cachedClaim)
	switch {
	case err != nil:
		klog.FromContext(ctx).Error(err, "Cannot read whether the PVC still needs a volume, trying again")
		return loop.Requeue()
	case claim == nil:
		return c.dropState(ctx, p)
	}
	p.claim = claim

	result := c.settings.Need(provisioning.Candidate{Claim: claim, Class: class, ExistingPV: existingPV})
	// The claim may be rebound to the volume of an earlier claim with the same name, even if it can't
	// get a new volume. Rebinding is skipped if the claim already has a PersistentVolume of its own.
	awaitsOwnPV := result.Need == provisioning.NoVolumeFailed && isReservedFor(existingPV, claim)
	if !awaitsOwnPV {
		next, mayProvision := c.rebinder.Offer(ctx, claim, class)
		if !mayProvision {
			return next
		}
	}
	if result.Need != provisioning.NewVolume {
		return c.skip(ctx, p, result)
	}

	isOurs, next := c.contendFor(ctx, claim, class)
	if !isOurs {
		return next
	}
	return c.attempt(ctx, p, class)
}

// isReservedFor reports whether pv, which may be nil, refers to the claim.
func isReservedFor(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	return pv != nil && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == claim.UID
}

// skip logs and counts a claim that gets no new volume now.
func (c *Controller) skip(ctx context.Context, p *pass, result provisioning.NeedResult) loop.Result {
	switch result.Need {
	case provisioning.MissingClass:
		return c.skipMissingClass(ctx, p)
	case provisioning.NoVolumeFailed:
		c.metrics.provisionFailed(p.claim)
		c.noteIgnored(p.claim, result.Ignored)
	case provisioning.NoVolume, provisioning.NewVolume:
		// NoVolume isn't counted, and the caller handles NewVolume.
	}
	klog.FromContext(ctx).V(4).Info("Not provisioning", "reason", result.Cause)
	return c.dropState(ctx, p)
}

// skipMissingClass counts a failed attempt for a claim whose StorageClass doesn't exist.
func (c *Controller) skipMissingClass(ctx context.Context, p *pass) loop.Result {
	claim := p.claim
	// Log the error only once. A claim that is Skipped, but not for a populator, was logged before.
	if skipped, ok := p.state.(provisioning.Skipped); !ok || skipped.Populator {
		klog.FromContext(ctx).Error(nil, "Cannot provision the PVC, its StorageClass does not exist",
			"class", volume.ClassName(claim), "reason", provisioning.ReasonClassMissing)
	}
	c.metrics.provisionFailed(claim)
	c.attemptFailed(claim, provisioning.ReasonClassMissing)
	return c.step(ctx, p, provisioning.Ignored{Claim: claim})
}
