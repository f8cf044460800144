package provisioner

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// UpcomingVolumes returns the volumes of other claims that are about to get a PersistentVolume, or whose
// PersistentVolume the cache does not have yet, and that may have the data of v. Call it before the cache is read.
// Safe for concurrent use.
func (c *Controller) UpcomingVolumes(v provisioning.Volume, claim types.UID) []provisioning.Volume {
	return c.volumesSharing(v, claim, c.isUpcoming)
}

// isUpcoming reports whether the driver is at work on the volume, or its PersistentVolume is being saved.
func (c *Controller) isUpcoming(other claimVolume) bool {
	open, isOpen := other.state.(provisioning.Uncertain)
	if !isOpen {
		return true
	}
	// An open operation may fail until another volume is deleted, or may itself wait for that.
	return provisioning.AtWork(open) && open.Progress.OrphanedSince.IsZero() && !c.deletions.IsWaiting(other.claim)
}

// volumesSharing returns the volumes of other claims that may have the data of v, that the cache has no
// PersistentVolume for, and for which counts returns true.
func (c *Controller) volumesSharing(
	v provisioning.Volume, claim types.UID, counts func(claimVolume) bool,
) (sharing []provisioning.Volume) {
	for _, other := range c.states.near(v, claim) {
		if _, saved := other.state.(provisioning.Saved); saved && c.cache.PV(other.Name) != nil {
			continue
		}
		other.Class = c.cache.Class(volume.ClassName(provisioning.ClaimOf(other.state)))
		if v.SharesData(other.Volume) && counts(other) {
			sharing = append(sharing, other.Volume)
		}
	}
	return sharing
}

// UnsavedPV returns the name of a PersistentVolume of another claim that is about to be created for the volume with the
// handle; "" if there is none. Safe for concurrent use.
func (c *Controller) UnsavedPV(handle string, claim types.UID) string {
	if upcoming := c.UpcomingVolumes(provisioning.Volume{Handle: handle}, claim); len(upcoming) > 0 {
		return upcoming[0].Name
	}
	return ""
}

// requestedVolume returns the volume that the plan asks for, without its class.
func requestedVolume(plan *provisioning.Plan) provisioning.Volume {
	return provisioning.Volume{
		Name: plan.VolumeName(), Claim: claimName(plan.Claim), Directory: directory.OfRequest(plan.Request.GetParameters()),
	}
}

func claimName(claim *corev1.PersistentVolumeClaim) types.NamespacedName {
	return types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
}

// volumeOf returns the volume of the plan, which has no PersistentVolume. handle is empty until the driver returns it.
func (c *Controller) volumeOf(plan *provisioning.Plan, handle string) provisioning.Volume {
	v := requestedVolume(plan)
	v.Handle, v.Class = handle, c.cache.Class(volume.ClassName(plan.Claim))
	return v
}

// checkUnused returns an error if a volume that was created for the claim may have data that somebody needs, or if
// that is unknown.
func (c *Controller) checkUnused(ctx context.Context, doomed provisioning.Volume, claim types.UID) error {
	var saved []provisioning.Volume
	upcoming := c.UpcomingVolumes(doomed, claim)
	pv, err := c.reader.PV(ctx, doomed.Name) // another process may just have saved it
	if err != nil {
		return err
	}
	if c.instance.Owns(pv) {
		saved = append(saved, c.reader.VolumeOf(pv))
	}
	if err := provisioning.CheckUnused(doomed, slices.Concat(upcoming, saved)); err != nil {
		return err
	}
	return c.reader.CheckVolumeUnused(ctx, doomed)
}
