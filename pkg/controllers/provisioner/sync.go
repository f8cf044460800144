package provisioner

import (
	"cmp"
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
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

func withClaim(ctx context.Context, claim klog.ObjectRef) context.Context {
	return klog.NewContext(ctx, klog.LoggerWithValues(klog.FromContext(ctx), "PVC", claim))
}

// volumeLogger returns the logger for a line about what happens to a volume. ctx names the claim. Once
// the PersistentVolume is gone, only these lines tell whose volume it was. handle is empty if unknown.
func volumeLogger(ctx context.Context, pvName, handle string) klog.Logger {
	return klog.LoggerWithValues(klog.FromContext(ctx), "PV", klog.KRef("", pvName), "volumeHandle", handle)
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

// forgetSaved drops the state of a claim that is bound or gone, but not before the cache has its PersistentVolume. Until
// then only the state tells the deleter, and other claims, that the volume and its directory are in use.
func (c *Controller) forgetSaved(ctx context.Context, p *pass, s provisioning.Saved) loop.Result {
	if c.cache.PV(s.PV) != nil {
		return c.notNeeded(ctx, p)
	}
	p.awaitsPV = true
	if claim := p.cached; claim != nil && claim.Spec.VolumeName == s.PV && claim.Status.Phase != corev1.ClaimLost {
		return loop.RequeueAfter(recheckAfter) // The claim shows that it exists, which saves a request.
	}
	// It may have come and gone, and then the cache never gets it.
	if pv, err := c.reader.PV(ctx, s.PV); err != nil || pv != nil {
		return loop.Requeue() // onPV ends the backoff if the cache gets it.
	}
	return c.notNeeded(ctx, p)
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

// attempt plans the request for a new volume and begins the operation.
func (c *Controller) attempt(ctx context.Context, p *pass, class *storagev1.StorageClass) loop.Result {
	claim := p.claim
	ctx, span := c.claimSpan(ctx, spanProvision, p)
	defer span.End()
	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	facts, plan, err := c.plan(reading, claim, class)
	if reading.Err() != nil {
		return loop.Requeue() // the stop has canceled the requests; the next process repeats them
	}
	c.causes.Observe(facts, err)
	if outcome.Of(err) == outcome.NotOurs {
		span.Fail(err)
		c.metrics.provisionFailed(claim)
		c.metrics.ignored(claim, provisioning.IgnoredPopulator)
		return c.step(ctx, p, provisioning.Ignored{
			Claim: claim, Source: &provisioning.PopulatorSource{Kind: facts.Source.KindName, Name: facts.Source.Name},
		})
	}
	if err == nil && !c.sourceLimiter.Acquire(ctx, claim, provisioning.Operation{}) {
		return loop.Wait()
	}
	c.events.Record(claim, provisioning.EventProvisioning(claim))
	if err != nil {
		return c.fail(ctx, p, err)
	}
	p.secret, err = c.prepare(ctx, plan, facts.Snapshot, false)
	switch {
	case errors.Is(err, errStopped):
		return loop.Requeue()
	case err != nil:
		return c.fail(ctx, p, err)
	}
	return c.step(ctx, p, provisioning.Planned{Plan: plan})
}

// plan reads the facts and makes the plan. It has no side effects.
func (c *Controller) plan(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (provisioning.Facts, *provisioning.Plan, error) {
	ctx, span := trace.Child(ctx, spanPlan)
	defer span.End()
	facts := c.reader.Facts(ctx, claim, class, provisioning.Placement{Node: volume.SelectedNode(claim)})
	plan, _, err := provisioning.MakePlan(facts, c.settings)
	span.Fail(err)
	return facts, plan, err
}

// recheckAfter is the delay before a check is repeated because the cache lags behind the API server.
const recheckAfter = time.Second

// needsNewVolume reports whether the claim needs another volume: its PersistentVolume was saved but does not exist any
// more, and the claim is neither bound nor being deleted. If not, next is the result for the key. It asks the API
// server before it returns true, since the caches may lag behind.
func (c *Controller) needsNewVolume(
	ctx context.Context, s provisioning.Saved, claim *corev1.PersistentVolumeClaim,
) (needed bool, next loop.Result) {
	// The claim is queued when its PersistentVolume is deleted or bound. One of another claim is of no use to it.
	if pv := c.cache.PV(s.PV); pv != nil {
		return pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim.UID, loop.Done()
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
		// The state is kept, because the cache may still have an older version of the claim. The event for the newer one
		// queues the claim.
		return false, loop.Done()
	}
	return true, loop.Done()
}
