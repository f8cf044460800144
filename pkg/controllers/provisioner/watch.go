package provisioner

import (
	"cmp"
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// listen registers the informers' event handlers, which fill the workqueues. In each handler, old
// is nil when the object was added, and now is nil when it was deleted.
func (c *Controller) listen(ctx context.Context) error {
	_, errClass := c.informers.OnClass(func(old, now *storagev1.StorageClass) { c.onClass(ctx, old, now) })
	_, errPV := c.informers.OnPV(c.onPV)
	_, errClaim := c.informers.OnClaim(c.onClaim)
	return errors.Join(errClass, errPV, errClaim)
}

// onClaim queues a claim that may need a volume, or for which the controller has a provisioning state.
func (c *Controller) onClaim(old, now *corev1.PersistentVolumeClaim) {
	c.sources.OnClaim(old, now)
	if now == nil {
		c.onClaimDeleted(old)
		return
	}

	c.failing.onUpdate(cmp.Or(old, now))
	state := c.states.Get(now.UID)
	c.forgetEventsIfServed(now, state)

	_, hasMarker := c.formerMarkerOf(now)
	switch {
	case hasMarker, state != nil:
		// The claim has a provisioning state, or a marker from a pre-release (resume_marker.go).
		c.claimQueue.Add(now.UID)
	case now.Spec.VolumeName != "", !c.settings.Ours(now):
		// The claim already has a volume, or doesn't name this driver as its provisioner.
	case c.isOfOtherNode(now):
		c.leaveToOtherNode(now)
	default: // An ordinary claim starts here.
		c.claimQueue.Add(now.UID)
	}
}

// onClaimDeleted drops what is known about a claim, and queues it if its state has to end.
func (c *Controller) onClaimDeleted(old *corev1.PersistentVolumeClaim) {
	c.rebinder.OnClaimDeleted(old)
	c.forgetClaim(old.UID)
	// An operation that continues without its claim starts with the shortest backoff.
	c.claimQueue.Forget(old.UID)

	// Queue the claim if it has a state without an operation, so that a worker drops the state. An
	// operation notices the deletion at its next retry, so it is queued only if it waits for a node.
	state := c.states.Get(old.UID)
	op, hasOperation := provisioning.OperationOf(state)
	hasOnlyState := state != nil && !hasOperation
	waitsForNode := !op.Progress.WaitingSince.IsZero()
	if hasOnlyState || waitsForNode {
		c.claimQueue.Add(old.UID)
	}
}

func (c *Controller) onPV(old, now *corev1.PersistentVolume) {
	c.rebinder.OnPV(old, now)
	switch {
	case old == nil:
		c.onPVAdded(now)
	case now == nil:
		c.onPVDeleted(old)
	}
}

// onPVAdded ends the CreateVolume operations for pv, which another process may have saved.
func (c *Controller) onPVAdded(pv *corev1.PersistentVolume) {
	c.endForeignRecords(pv)
	if pv.Spec.ClaimRef == nil {
		return
	}

	uid := pv.Spec.ClaimRef.UID
	c.stopRecordWait(uid, pv)
	state := c.states.Get(uid)
	_, isUncertain := state.(provisioning.Uncertain)
	_, isSaved := state.(provisioning.Saved)
	// A claim that is bound or gone keeps the state Saved until the cache has its PV; see forgetSaved.
	awaitsCache := isSaved && !isUnbound(c.informers.ClaimByUID(uid))
	if isUncertain || awaitsCache {
		c.claimQueue.Add(uid)
	}
}

// onPVDeleted queues the claim of pv if it is still unbound, because the claim may get no event.
func (c *Controller) onPVDeleted(pv *corev1.PersistentVolume) {
	c.endForeignRecords(pv)
	c.sharing.OnPVRemoved(pv)
	if pv.Spec.ClaimRef == nil {
		return
	}

	if claim := c.informers.ClaimByUID(pv.Spec.ClaimRef.UID); isUnbound(claim) && c.settings.Ours(claim) {
		c.claimQueue.Add(claim.UID)
	}
}

func isUnbound(claim *corev1.PersistentVolumeClaim) bool {
	return claim != nil && claim.Spec.VolumeName == ""
}

// onClass queues the claims that wait for a change of the class.
func (c *Controller) onClass(ctx context.Context, old, now *storagev1.StorageClass) {
	c.rebinder.OnClass(ctx, old, now)
	if now == nil {
		c.metrics.labels.ForgetClass(old.Name)
		c.queueOperationsOf(old)
		return
	}

	if now.Provisioner == c.settings.Driver && volume.HasDeprecatedFSType(now.Parameters) {
		klog.FromContext(ctx).Info("StorageClass has a deprecated parameter",
			"class", now.Name, "parameter", wellknown.DeprecatedParamFSType, "use", wellknown.ParamFSType)
	}
	if old != nil && old.ResourceVersion == now.ResourceVersion {
		return // This is only a resync.
	}

	waiting := c.states.Where(func(s provisioning.State) bool { return waitsForClass(s, now) })
	// A claim that has failed with a final error has no state. Such a claim is queued only if the
	// class is new, because a controller might update the annotations of a class constantly.
	if isNewClass := old == nil || old.UID != now.UID; isNewClass {
		hasState := func(claim types.UID) bool { return c.states.Get(claim) != nil }
		waiting = append(waiting, slices.DeleteFunc(c.failing.claimsOf(now.Name), hasState)...)
	}
	for _, uid := range waiting {
		c.claimQueue.Add(uid)
	}
}

// queueOperationsOf queues the claims that have an operation and still need a volume of the deleted
// class. Their wait for the class then counts from now, and not from the end of their backoff.
func (c *Controller) queueOperationsOf(deleted *storagev1.StorageClass) {
	needsClass := func(state provisioning.State) bool {
		op, hasOperation := provisioning.OperationOf(state)
		return hasOperation && op.Plan.Class.Name == deleted.Name && !op.Progress.IsOrphaned()
	}
	for _, uid := range c.states.Where(needsClass) {
		c.claimQueue.Add(uid)
	}
}

// waitsForClass reports whether a claim in this state should be retried after the class has changed.
func waitsForClass(state provisioning.State, class *storagev1.StorageClass) bool {
	if volume.ClassName(provisioning.ClaimOf(state)) != class.Name {
		return false
	}
	if skipped, ok := state.(provisioning.Skipped); ok {
		return !skipped.Populator // Without a populator, the claim was skipped because its class was missing.
	}
	op, hasOperation := provisioning.OperationOf(state)
	if !hasOperation {
		_, blocked := state.(provisioning.Blocked)
		return blocked
	}

	// The cache is updated before the handlers run, so the plan may already have this class version.
	if claimstate.SameClassVersion(op.Plan.Class, class) {
		return false
	}

	// An operation is orphaned if its claim no longer needs the volume. It then uses its class only
	// to name the Secret, so a change of the class queues it in just two cases: it was reported as
	// stuck, or the class differs from the plan's, which may end the operation.
	isOrphaned := op.Progress.IsOrphaned()
	isStuck := !op.ReportedAt.IsZero()
	return !isOrphaned || isStuck || op.Plan.ClassChanged(class)
}
