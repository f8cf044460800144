package provisioner

import (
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
func (w *worker) syncLocked(ctx context.Context, uid types.UID) loop.Result {
	if op, found := w.recovered.get(uid); found && !provisioning.Outstanding(w.states.get(uid)) {
		ctx := withClaim(ctx, klog.KRef(op.Claim.Namespace, op.Claim.Name))
		if err := w.resumeRecovered(ctx, op); err != nil {
			klog.FromContext(ctx).Error(err, "Cannot resume the operation of an earlier process, trying again", "volume", op.VolumeName)
			return loop.Requeue()
		}
	}
	state, claim := w.states.get(uid), w.cfg.Informers.ClaimByUID(uid)
	if known := provisioning.ClaimOf(state); known != nil {
		ctx = withClaim(ctx, klog.KObj(known))
	} else if claim != nil {
		ctx = withClaim(ctx, klog.KObj(claim))
	}
	switch s := state.(type) {
	case provisioning.Unsaved:
		return loop.Done() // syncUnsaved processes it
	case provisioning.Beginning:
		return w.resumeRecording(ctx, s, claim)
	case provisioning.Uncertain:
		return w.retry(ctx, s, claim)
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.Creating, provisioning.AwaitingNode, provisioning.Saved:
	}
	if claim == nil {
		return w.notNeeded(ctx, state)
	}
	if m, marked := w.formerMarkerOf(claim); marked && state == nil {
		return w.syncFormerMarker(ctx, claim, m)
	}
	return w.syncWithoutOperation(ctx, state, claim)
}

func withClaim(ctx context.Context, claim klog.ObjectRef) context.Context {
	return klog.NewContext(ctx, klog.LoggerWithValues(klog.FromContext(ctx), "PVC", claim))
}

// resumeRecording continues an operation that was being recorded, or withdraws it if its plan is outdated. claim is nil if it does not exist.
func (w *worker) resumeRecording(ctx context.Context, s provisioning.Beginning, claim *corev1.PersistentVolumeClaim) loop.Result {
	span := w.states.spanOf(s.Plan.Claim.UID)
	defer span.End()
	ctx = span.Within(ctx)
	if !w.isPlanCurrent(s.Plan, claim) {
		return w.step(ctx, s.Plan.Claim, provisioning.Withdrawn{Changed: true})
	}
	return w.step(ctx, s.Plan.Claim, provisioning.Resumed{})
}

// syncWithoutOperation starts an attempt if the claim, which has no operation, needs a volume now.
func (w *worker) syncWithoutOperation(ctx context.Context, state provisioning.State, claim *corev1.PersistentVolumeClaim) loop.Result {
	class := w.cfg.Reader.Cache.Class(volume.ClassName(claim))
	switch s := state.(type) {
	case provisioning.Saved:
		if claim.Spec.VolumeName != "" {
			return w.notNeeded(ctx, state)
		}
		if needed, next := w.needsNewVolume(ctx, s, claim); !needed {
			return next
		}
	case provisioning.Blocked:
		if w.stillBlocked(ctx, s, claim, class) {
			return loop.Requeue()
		}
	case nil, provisioning.Skipped, provisioning.Beginning, provisioning.Creating, provisioning.Uncertain, provisioning.Unsaved, provisioning.AwaitingNode:
	}
	claim, existingPV, err := w.cfg.Reader.Current(ctx, claim)
	switch {
	case err != nil:
		klog.FromContext(ctx).Error(err, "Cannot read whether the claim still needs a volume, trying again")
		return loop.Requeue()
	case claim == nil:
		return w.notNeeded(ctx, state)
	}
	result := w.settings.Need(provisioning.Candidate{Claim: claim, Class: class, ExistingPV: existingPV})
	switch result.Need {
	case provisioning.MissingClass:
		return w.missingClass(ctx, state, claim)
	case provisioning.NoVolumeFailed:
		w.metrics.provisionFailed(claim)
		w.metrics.ignored(claim, result.Ignored)
		fallthrough
	case provisioning.NoVolume:
		klog.FromContext(ctx).V(4).Info("Not provisioning", "reason", result.Cause)
		return w.notNeeded(ctx, state)
	case provisioning.NewVolume:
	}
	if w.cfg.Ownership != nil {
		own, other, next := w.cfg.Ownership.Own(ctx, claim, class)
		if other {
			w.metrics.ignored(claim, provisioning.IgnoredNode)
		}
		if !own {
			return next
		}
	}
	return w.attempt(ctx, claim, class)
}

func (w *worker) missingClass(ctx context.Context, state provisioning.State, claim *corev1.PersistentVolumeClaim) loop.Result {
	if s, ok := state.(provisioning.Skipped); !ok || s.Populator {
		klog.FromContext(ctx).Error(nil, "Cannot provision the claim, its StorageClass does not exist", "class", volume.ClassName(claim), "reason", provisioning.ReasonClassMissing)
	}
	w.metrics.provisionFailed(claim)
	w.metrics.attemptFailed(claim, provisioning.ReasonClassMissing)
	return w.step(ctx, claim, provisioning.Ignored{Claim: claim})
}

// attempt plans the request for a new volume and begins the operation.
func (w *worker) attempt(ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) loop.Result {
	start := time.Now()
	ctx, span := w.claimSpan(ctx, spanProvision, claim)
	defer span.End()
	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	facts, plan, err := w.plan(reading, claim, class)
	if reading.Err() != nil {
		return loop.Requeue() // the stop has canceled the requests; the next process repeats them
	}
	if outcome.Of(err) == outcome.NotOurs {
		span.Fail(err)
		w.metrics.provisionFailed(claim)
		w.metrics.ignored(claim, provisioning.IgnoredPopulator)
		return w.step(ctx, claim, provisioning.Ignored{Claim: claim, Source: &provisioning.PopulatorSource{Kind: facts.Source.KindName, Name: facts.Source.Name}})
	}
	if err == nil && !w.acquireLimits(ctx, claim, provisioning.Operation{}) {
		return loop.Wait()
	}
	w.cfg.Events.Record(claim, provisioning.EventProvisioning(claim))
	if err != nil {
		return w.fail(ctx, claim, err)
	}
	secret, err := w.prepare(ctx, plan, facts.Snapshot, false)
	switch {
	case errors.Is(err, errStopped):
		return loop.Requeue()
	case err != nil:
		return w.fail(ctx, claim, err)
	}
	w.states.putAttempt(claim.UID, &attempt{secret: secret, start: start, span: span})
	return w.step(ctx, claim, provisioning.Planned{Plan: plan})
}

// plan reads the facts and makes the plan. It has no side effects.
func (v *volumes) plan(ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) (provisioning.Facts, *provisioning.Plan, error) {
	ctx, span := trace.Child(ctx, spanPlan)
	defer span.End()
	facts := v.cfg.Reader.Facts(ctx, claim, class, provisioning.Placement{Node: volume.SelectedNode(claim)})
	plan, _, err := provisioning.MakePlan(facts, v.settings)
	span.Fail(err)
	return facts, plan, err
}
