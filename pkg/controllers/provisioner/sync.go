package provisioner

import (
	"cmp"
	"context"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// syncClaim processes a key of the queue of claims.
func (c *Controller) syncClaim(ctx context.Context, uid types.UID) loop.Result {
	if c.busyWorkers.Acquire(ctx, 1) != nil { // blocks only during a stop, whose tasks count as workers
		return loop.Requeue()
	}
	defer c.busyWorkers.Release(1)
	concluded := c.rebinder.Conclude(ctx, uid)
	return c.withPass(ctx, uid, c.claims.Add, func(p *pass) (next loop.Result) {
		next = loop.Requeue() // after a panic
		defer func() { c.sourceLimiter.Release(uid, p.operation(), next) }()
		next = c.sync(ctx, p)
		if _, unsaved := p.state.(provisioning.Unsaved); unsaved {
			c.saveOrder.add(p.claim)
			c.unsaved.Add(uid)
			next = loop.Done()
		}
		return cmp.Or(next, concluded)
	})
}

// sync continues the operation of the claim, or starts one if the claim needs a volume.
func (c *Controller) sync(ctx context.Context, p *pass) loop.Result {
	if op, found := c.states.Recovered.Get(p.uid); found && !provisioning.Outstanding(p.state) {
		ctx := withClaim(ctx, klog.KRef(op.Claim.Namespace, op.Claim.Name))
		pv, err := c.currentPV(ctx, op.VolumeName)
		if err != nil {
			klog.FromContext(ctx).Error(err, "Cannot resume the operation of an earlier process, trying again",
				"volume", op.VolumeName)
			return loop.Requeue()
		}
		c.resumeRecovered(ctx, p, op, pv)
	}
	if p.claim != nil {
		ctx = withClaim(ctx, klog.KObj(p.claim))
	}
	if pause := c.givenBack.pause(p.cached); pause > 0 {
		return loop.RequeueAfter(pause)
	}

	switch s := p.state.(type) {
	case provisioning.Unsaved:
		return loop.Done() // syncUnsaved processes it
	case provisioning.Uncertain:
		return c.syncOpen(ctx, p, s)
	case provisioning.Saved:
		if p.cached == nil || p.cached.Spec.VolumeName != "" {
			return c.forgetSaved(ctx, p, s)
		}
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.Beginning, provisioning.Creating,
		provisioning.AwaitingNode:
	}
	if p.cached == nil {
		next := c.notNeeded(ctx, p)
		return cmp.Or(c.rebinder.SyncUnassigned(ctx, p.uid), next)
	}
	if m, marked := c.formerMarkerOf(p.cached); marked && p.state == nil {
		return c.syncFormerMarker(ctx, p, m)
	}
	return c.syncWithoutOperation(ctx, p)
}

// syncWithoutOperation starts an attempt if the claim, which has no operation, needs a volume now.
func (c *Controller) syncWithoutOperation(ctx context.Context, p *pass) loop.Result {
	claim := p.cached
	class := c.cache.Class(volume.ClassName(claim))
	switch s := p.state.(type) {
	case provisioning.Saved:
		if needed, next := c.needsNewVolume(ctx, s, claim); !needed {
			return next
		}
	case provisioning.Blocked:
		if blocked, next := c.pauses.StillBlocked(ctx, s, claim, class); blocked {
			return next
		}
	case nil, provisioning.Skipped, provisioning.Beginning, provisioning.Creating, provisioning.Uncertain,
		provisioning.Unsaved, provisioning.AwaitingNode:
	}
	claim, existingPV, err := c.reader.Current(ctx, claim)
	switch {
	case err != nil:
		klog.FromContext(ctx).Error(err, "Cannot read whether the PVC still needs a volume, trying again")
		return loop.Requeue()
	case claim == nil:
		return c.notNeeded(ctx, p)
	}
	p.claim = claim
	result := c.settings.Need(provisioning.Candidate{Claim: claim, Class: class, ExistingPV: existingPV})
	if result.Ignored != provisioning.IgnoredBinding { // Otherwise its own volume is saved.
		if next, provision := c.rebinder.Offer(ctx, claim, class); !provision {
			return next
		}
	}
	switch result.Need {
	case provisioning.MissingClass:
		return c.missingClass(ctx, p)
	case provisioning.NoVolumeFailed:
		c.metrics.provisionFailed(claim)
		c.metrics.ignored(claim, result.Ignored)
		fallthrough
	case provisioning.NoVolume:
		klog.FromContext(ctx).V(4).Info("Not provisioning", "reason", result.Cause)
		return c.notNeeded(ctx, p)
	case provisioning.NewVolume:
	}
	if c.ownership != nil {
		own, other, next := c.ownership.Own(ctx, claim, class)
		if other {
			c.metrics.ignored(claim, provisioning.IgnoredNode)
		}
		if !own {
			return next
		}
	}
	return c.attempt(ctx, p, class)
}

func (c *Controller) missingClass(ctx context.Context, p *pass) loop.Result {
	claim := p.claim
	if s, ok := p.state.(provisioning.Skipped); !ok || s.Populator {
		klog.FromContext(ctx).Error(nil, "Cannot provision the PVC, its StorageClass does not exist",
			"class", volume.ClassName(claim), "reason", provisioning.ReasonClassMissing)
	}
	c.metrics.provisionFailed(claim)
	c.metrics.attemptFailed(claim, provisioning.ReasonClassMissing)
	return c.step(ctx, p, provisioning.Ignored{Claim: claim})
}
