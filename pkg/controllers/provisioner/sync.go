package provisioner

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// syncClaim processes a key of the queue of claims.
func (c *Controller) syncClaim(ctx context.Context, uid types.UID) loop.Result {
	release, ok := c.slots.acquire(ctx) // blocks only during a stop: there is a slot for each worker
	if !ok {
		return loop.Requeue()
	}
	defer release()
	return c.withVolumeLock(ctx, uid, c.claims.Add, func() (next loop.Result) {
		next = loop.Requeue() // after a panic
		defer func() { c.releaseLimits(uid, next) }()
		next = c.syncLocked(ctx, uid)
		if _, unsaved := c.states.get(uid).(provisioning.Unsaved); unsaved {
			c.unsaved.Add(uid)
			next = loop.Done()
		}
		return next
	})
}

// syncLocked continues the operation of the claim, or starts one if the claim needs a volume.
func (c *Controller) syncLocked(ctx context.Context, uid types.UID) loop.Result {
	if op, found := c.recovered.get(uid); found && !provisioning.Outstanding(c.states.get(uid)) {
		ctx := withClaim(ctx, klog.KRef(op.Claim.Namespace, op.Claim.Name))
		pv, err := c.currentPV(ctx, op.VolumeName)
		if err != nil {
			klog.FromContext(ctx).Error(err, "Cannot resume the operation of an earlier process, trying again",
				"volume", op.VolumeName)
			return loop.Requeue()
		}
		c.resumeRecovered(ctx, op, pv)
	}
	state, claim := c.states.get(uid), c.informers.ClaimByUID(uid)
	if known := provisioning.ClaimOf(state); known != nil {
		ctx = withClaim(ctx, klog.KObj(known))
	} else if claim != nil {
		ctx = withClaim(ctx, klog.KObj(claim))
	}
	switch s := state.(type) {
	case provisioning.Unsaved:
		return loop.Done() // syncUnsaved processes it
	case provisioning.Uncertain:
		return c.syncOpen(ctx, s)
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.Beginning, provisioning.Creating,
		provisioning.AwaitingNode, provisioning.Saved:
	}
	if claim == nil {
		return c.notNeeded(ctx, state)
	}
	if m, marked := c.formerMarkerOf(claim); marked && state == nil {
		return c.syncFormerMarker(ctx, claim, m)
	}
	return c.syncWithoutOperation(ctx, state, claim)
}

func withClaim(ctx context.Context, claim klog.ObjectRef) context.Context {
	return klog.NewContext(ctx, klog.LoggerWithValues(klog.FromContext(ctx), "PVC", claim))
}

// syncWithoutOperation starts an attempt if the claim, which has no operation, needs a volume now.
func (c *Controller) syncWithoutOperation(
	ctx context.Context, state provisioning.State, claim *corev1.PersistentVolumeClaim,
) loop.Result {
	class := c.cache.Class(volume.ClassName(claim))
	switch s := state.(type) {
	case provisioning.Saved:
		if claim.Spec.VolumeName != "" {
			return c.notNeeded(ctx, state)
		}
		if needed, next := c.needsNewVolume(ctx, s, claim); !needed {
			return next
		}
	case provisioning.Blocked:
		if c.stillBlocked(ctx, s, claim, class) {
			return loop.Requeue()
		}
	case nil, provisioning.Skipped, provisioning.Beginning, provisioning.Creating, provisioning.Uncertain,
		provisioning.Unsaved, provisioning.AwaitingNode:
	}
	claim, existingPV, err := c.reader.Current(ctx, claim)
	switch {
	case err != nil:
		klog.FromContext(ctx).Error(err, "Cannot read whether the claim still needs a volume, trying again")
		return loop.Requeue()
	case claim == nil:
		return c.notNeeded(ctx, state)
	}
	result := c.settings.Need(provisioning.Candidate{Claim: claim, Class: class, ExistingPV: existingPV})
	switch result.Need {
	case provisioning.MissingClass:
		return c.missingClass(ctx, state, claim)
	case provisioning.NoVolumeFailed:
		c.metrics.provisionFailed(claim)
		c.metrics.ignored(claim, result.Ignored)
		fallthrough
	case provisioning.NoVolume:
		klog.FromContext(ctx).V(4).Info("Not provisioning", "reason", result.Cause)
		return c.notNeeded(ctx, state)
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
	return c.attempt(ctx, claim, class)
}

func (c *Controller) missingClass(
	ctx context.Context, state provisioning.State, claim *corev1.PersistentVolumeClaim,
) loop.Result {
	if s, ok := state.(provisioning.Skipped); !ok || s.Populator {
		klog.FromContext(ctx).Error(nil, "Cannot provision the claim, its StorageClass does not exist",
			"class", volume.ClassName(claim), "reason", provisioning.ReasonClassMissing)
	}
	c.metrics.provisionFailed(claim)
	c.metrics.attemptFailed(claim, provisioning.ReasonClassMissing)
	return c.step(ctx, claim, provisioning.Ignored{Claim: claim})
}

// attempt plans the request for a new volume and begins the operation.
func (c *Controller) attempt(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) loop.Result {
	start := time.Now()
	ctx, span := c.claimSpan(ctx, spanProvision, claim)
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
		return c.step(ctx, claim, provisioning.Ignored{
			Claim: claim, Source: &provisioning.PopulatorSource{Kind: facts.Source.KindName, Name: facts.Source.Name},
		})
	}
	if err == nil && !c.acquireLimits(ctx, claim, provisioning.Operation{}) {
		return loop.Wait()
	}
	c.events.Record(claim, provisioning.EventProvisioning(claim))
	if err != nil {
		return c.fail(ctx, claim, err)
	}
	secret, err := c.prepare(ctx, plan, facts.Snapshot, false)
	switch {
	case errors.Is(err, errStopped):
		return loop.Requeue()
	case err != nil:
		return c.fail(ctx, claim, err)
	}
	return c.stepAttempt(ctx, &attempt{claim: claim, start: start, secret: secret}, provisioning.Planned{Plan: plan})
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

// stillBlocked reports whether the claim must wait after a request that cannot succeed without a change: the wait is
// not over, and neither the claim nor its class, VolumeAttributesClass or secret has changed. The latter two are not
// watched but read at each retry; an error counts as unchanged.
func (c *Controller) stillBlocked(
	ctx context.Context, s provisioning.Blocked, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) bool {
	if class == nil || !time.Now().Before(s.Until) {
		return false
	}
	if class.UID != s.Plan.Class.UID || class.ResourceVersion != s.Plan.Class.ResourceVersion ||
		!sameRequest(claim, s.Plan.Claim) {
		return false
	}
	if vac := s.Plan.VAC; vac != nil {
		now, err := c.client.StorageV1().VolumeAttributesClasses().Get(ctx, vac.Name, metav1.GetOptions{})
		if err == nil && now.ResourceVersion != vac.ResourceVersion {
			return false
		}
	}
	if ref := s.Plan.Secrets.Provisioner; ref != nil {
		now, err := cluster.GetSecret(ctx, c.client, ref.Namespace, ref.Name)
		if err == nil && now.ResourceVersion != s.SecretVersion {
			return false
		}
	}
	return true
}

// withVolumeLock calls f while it holds the lock of the claim's volume. If another worker holds the lock, it returns at
// once, and retry is called when the lock is released. If f panics, the state of the claim is changed to one that can
// be continued; the caller recovers.
func (c *Controller) withVolumeLock(
	ctx context.Context, uid types.UID, retry func(types.UID), f func() loop.Result,
) loop.Result {
	release, ok := c.locks.Try(func() { retry(uid) }, c.lockName(uid))
	if !ok {
		return loop.Wait()
	}
	defer release()
	defer func() { c.forgetDeleted(ctx, uid) }()
	finished := false
	defer func() {
		if claim := provisioning.ClaimOf(c.states.get(uid)); !finished && claim != nil {
			c.step(ctx, claim, provisioning.Interrupted{})
		}
	}()
	next := f()
	finished = true
	return next
}

// lockName returns the lock of the claim's volume, which depends on the UID alone; see Settings.LockNames.
func (c *Controller) lockName(uid types.UID) string {
	name, err := c.settings.VolumeName(uid)
	if err != nil {
		return string(uid)
	}
	return name
}

// forgetEvents drops the recorded events of the claim if its PersistentVolume is saved, or if the claim is deleted or
// bound and has no outstanding volume.
func (c *Controller) forgetEvents(uid types.UID) {
	state, claim := c.states.get(uid), c.informers.ClaimByUID(uid)
	_, saved := state.(provisioning.Saved)
	if saved || (!provisioning.Outstanding(state) && (claim == nil || claim.Spec.VolumeName != "")) {
		c.events.Forget(uid)
	}
}

// forgetDeleted drops the state of a deleted claim without an operation: its delete event may have come while a worker
// was processing it.
func (c *Controller) forgetDeleted(ctx context.Context, uid types.UID) {
	state := c.states.get(uid)
	if !provisioning.Outstanding(state) && c.informers.ClaimByUID(uid) == nil {
		c.notNeeded(ctx, state)
	}
	c.forgetEvents(uid)
}
