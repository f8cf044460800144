package provisioner

import (
	"cmp"
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// listen registers the event handlers. They fill the queues.
func (c *Controller) listen(ctx context.Context) error {
	_, errClass := c.informers.OnClass(func(old, now *storagev1.StorageClass) { c.onClass(ctx, old, now) })
	_, errPV := c.informers.OnPV(c.onPV)
	_, errClaim := c.informers.OnClaim(c.onClaim)
	return errors.Join(errClass, errPV, errClaim)
}

// onClaim queues claims that may need a volume or that have a state.
func (c *Controller) onClaim(old, now *corev1.PersistentVolumeClaim) {
	c.sources.OnClaim(old, now)
	if old != nil {
		c.states.ClaimChanged(old.UID)
	}
	if now == nil {
		c.onClaimDeleted(old)
		return
	}

	if old == nil || old.UID != now.UID {
		c.sharing.OnClaimAdded(now)
	}
	state := c.states.Get(now.UID)
	if now.Spec.VolumeName != "" {
		c.forgetEvents(now.UID, state, now)
	}
	_, marked := c.formerMarkerOf(now)
	if marked || state != nil ||
		(now.Spec.VolumeName == "" && c.settings.Ours(now) && !c.isOfOtherNode(now)) {
		c.claims.Add(now.UID)
	}
}

// onClaimDeleted drops what is known about a claim, and queues it if its state has to end.
func (c *Controller) onClaimDeleted(old *corev1.PersistentVolumeClaim) {
	c.rebinder.OnClaimDeleted(old)
	c.claims.Forget(old.UID)
	if !provisioning.Outstanding(c.states.Get(old.UID)) { // else the end of its operation does that
		c.deletions.Forget(old.UID)
	}
	c.metrics.labels.Forget(old.UID)
	if c.ownership != nil {
		c.ownership.Forget(old.UID)
	}

	// An open operation learns of the deletion at its next attempt, unless it waits for a node.
	state := c.states.Get(old.UID)
	if op, found := provisioning.OperationOf(state); state != nil && !found || !op.Progress.WaitingSince.IsZero() {
		c.claims.Add(old.UID)
	}
	c.forgetEvents(old.UID, state, nil)
}

// onPV ends the operations of a new PersistentVolume's volume, which another process may have saved. It queues the
// claim of a deleted one: if that was not bound yet, there may be no other event for it.
func (c *Controller) onPV(old, now *corev1.PersistentVolume) {
	c.rebinder.OnPV(old, now)
	if old != nil && now != nil {
		return
	}
	pv := cmp.Or(now, old)
	c.endForeignRecords(pv)
	if now == nil {
		c.sharing.OnPVRemoved(pv)
	} else {
		c.sharing.OnPVAdded(pv)
	}
	if pv.Spec.ClaimRef == nil {
		return
	}
	uid := pv.Spec.ClaimRef.UID
	state := c.states.Get(uid)
	if now != nil && state == nil { // That is nearly each volume at the start, which so needs no look at its claim.
		return
	}
	claim := c.informers.ClaimByUID(uid)
	unbound := claim != nil && claim.Spec.VolumeName == ""
	if now == nil {
		if unbound && c.settings.Ours(claim) {
			c.claims.Add(uid)
		}
		return
	}
	_, open := state.(provisioning.Uncertain)
	_, saved := state.(provisioning.Saved)
	if awaited := saved && !unbound; open || awaited { // forgetSaved waits for the cache to have it.
		c.claims.Add(uid)
	}
}

// onClass queues the claims that wait for a change of the class.
func (c *Controller) onClass(ctx context.Context, old, now *storagev1.StorageClass) {
	c.rebinder.OnClass(ctx, old, now)
	if now == nil {
		c.metrics.labels.ForgetClass(old.Name)
		return
	}
	if now.Provisioner == c.settings.Driver && volume.HasDeprecatedFSType(now.Parameters) {
		klog.FromContext(ctx).Info("StorageClass has a deprecated parameter",
			"class", now.Name, "parameter", wellknown.DeprecatedParamFSType, "use", wellknown.ParamFSType)
	}
	if old != nil && old.ResourceVersion == now.ResourceVersion {
		return
	}
	for _, uid := range c.states.Where(func(s provisioning.State) bool { return waitsForClass(s, now) }) {
		c.claims.Add(uid)
	}
}

func waitsForClass(s provisioning.State, class *storagev1.StorageClass) bool {
	if volume.ClassName(provisioning.ClaimOf(s)) != class.Name {
		return false
	}
	if skipped, ok := s.(provisioning.Skipped); ok {
		return !skipped.Populator
	}
	_, blocked := s.(provisioning.Blocked)
	op, open := provisioning.OperationOf(s)
	// The cache has a class before its handlers are called, so the event may be for the version that the plan has already.
	if open && claimstate.SameClassVersion(op.Plan.Class, class) {
		return false
	}
	// An orphaned operation needs its class only to name the secret, and may end if the class has changed.
	return blocked || open && (op.Progress.OrphanedSince.IsZero() || !op.ReportedAt.IsZero() || op.Plan.ClassChanged(class))
}
