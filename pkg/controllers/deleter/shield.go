package deleter

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// During its delete delay, a PersistentVolume (PV) has the shield, which hides it from external-provisioner.
// The protector adds it. This file says whether it comes with a proof, and removes it before DeleteVolume.

// isIntact reports whether nothing can have begun to erase the volume since the release that this update
// shows. oldPV is nil if the PV is new to this process.
func (c *Controller) isIntact(oldPV, newPV *corev1.PersistentVolume) bool {
	wasInUse := oldPV != nil && oldPV.Status.Phase == corev1.VolumeBound &&
		oldPV.Spec.ClaimRef != nil && oldPV.Spec.ClaimRef.UID == newPV.Spec.ClaimRef.UID
	if !wasInUse || !c.wasReleasedSinceStart(newPV) || !c.protector.IsInDelay(newPV) || c.reader.OnOtherNode(newPV) {
		return false
	}
	// The mark of an earlier PVC remains if the PV was bound by hand after its deletion had begun.
	if newPV.Annotations[wellknown.AnnDeletionBegun] != "" {
		return false
	}

	// The deletion of another volume, even of one that comes later, could erase the files of these.
	v := c.reader.VolumeOf(newPV)
	hasChosenPath := directory.IsHandWritten(newPV) && v.Directory.Path != ""
	return !needsStamp(v) && !hasChosenPath && !c.hasTwin(v) && !slices.ContainsFunc(c.reader.Enclosing(v), mayBeErased)
}

// hasTwin reports whether another PV has the handle or the directory of v. Thousands of twins may be released
// together, so the one that was found last is tried first.
func (c *Controller) hasTwin(v provisioning.BackingVolume) bool {
	isTwin := func(other provisioning.BackingVolume) bool { return other.Name != v.Name && v.SharesData(other) }
	if last := c.cache.PV(c.lastTwin); last != nil && isTwin(c.reader.VolumeOf(last)) {
		return true
	}
	twins := lists.Filter(c.reader.Sharing(v), isTwin)
	if len(twins) > 0 {
		c.lastTwin = twins[0].Name
	}
	return len(twins) > 0
}

// mayBeErased is false for a PV that an administrator has written only to mount a directory.
func mayBeErased(v provisioning.BackingVolume) bool {
	return !deleteguard.Retains(v.PV) || !directory.IsHandWritten(v.PV)
}

// removeShield removes a shield that the mark hasn't removed. A driver may read the annotation during
// DeleteVolume, so the call must wait. removeShield therefore always returns an error, which is
// errOtherVersion if the next attempt can go ahead.
func (c *Controller) removeShield(ctx context.Context, judged *corev1.PersistentVolume) error {
	ctx, cancel := loop.UntilStop(ctx)
	defer cancel()

	err := c.pvFinalizers.Write(ctx, c.client, cluster.FinalizerPatch{
		PV: judged.Name, UID: judged.UID, ResourceVersion: judged.ResourceVersion, Shield: shield.Remove(judged),
	})
	switch {
	case errors.Is(err, cluster.ErrGone), ctx.Err() != nil:
		return errChanged
	case err == nil, apierrors.IsConflict(err):
		return errOtherVersion
	}
	key, _ := shield.Stored(judged)
	return fmt.Errorf("remove the prefix of the delete delay from the annotation %s: %w", key, err)
}
