package provisioner

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// syncUnsaved processes a key of the queue of unsaved PersistentVolumes. The key is the UID of the claim.
func (c *Controller) syncUnsaved(ctx context.Context, uid types.UID) loop.Result {
	return c.withVolumeLock(ctx, uid, c.unsaved.Add, func() loop.Result {
		next := c.saveAgain(ctx, uid)
		if _, unsaved := c.states.get(uid).(provisioning.Unsaved); unsaved {
			return next
		}
		if next != loop.Done() { // the queue of claims continues
			c.claims.AddAfter(uid, max(next.Delay(), c.cfg.RetryStart))
		}
		return loop.Done()
	})
}

// saveAgain tries again to save the PersistentVolume of the claim, if it is unsaved.
func (c *Controller) saveAgain(ctx context.Context, uid types.UID) loop.Result {
	s, ok := c.states.get(uid).(provisioning.Unsaved)
	if !ok {
		return loop.Done()
	}
	claim := s.Plan.Claim
	ctx, span := c.claimSpan(ctx, spanSave, claim)
	defer span.End()
	if in := c.mustEnd(ctx, s.Plan); in != nil {
		return c.step(ctx, claim, in)
	}
	return c.step(ctx, claim, c.savePV(ctx, claim))
}

// PVExists must be called before a PersistentVolume is deleted. It ends the operation of its volume, which would create the
// volume or the PersistentVolume again afterwards. The caller holds the lock of the volume.
func (c *Controller) PVExists(ctx context.Context, pv *corev1.PersistentVolume) {
	if pv.Spec.ClaimRef == nil || !c.isOwnPV(pv) {
		return
	}
	c.operations.VolumeSaved(pv.Name)
	uid := pv.Spec.ClaimRef.UID
	state := c.states.get(uid)
	open, isOpen := state.(provisioning.Uncertain)
	unsaved, isUnsaved := state.(provisioning.Unsaved)
	switch op, recovered := c.recovered.get(uid); {
	case isOpen && open.Plan.VolumeName() == pv.Name:
		c.step(ctx, open.Plan.Claim, provisioning.PVExists{Name: pv.Name})
	case isUnsaved && unsaved.PV.Name == pv.Name && c.settings.IsVolumeOf(pv, uid, provisioning.CSIHandle(unsaved.PV), c.cfg.Reader.Translator):
		c.step(ctx, unsaved.Plan.Claim, c.saved(unsaved))
	case recovered && op.VolumeName == pv.Name && !provisioning.Outstanding(state):
		c.resumeRecovered(ctx, op, pv)
	default:
		return
	}
	c.claims.Add(uid)
}

// UnsavedPV returns the name of a PersistentVolume of another claim that is about to be created for the volume with the handle; "" if there
// is none. Safe for concurrent use.
func (c *Controller) UnsavedPV(handle string, claim types.UID) string {
	return c.states.unsavedPV(handle, claim)
}
