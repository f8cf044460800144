package provisioner

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// UpcomingVolumes returns the volumes of other claims that are about to get a PersistentVolume, or whose
// PersistentVolume the cache does not have yet, and that may have the data of v. Call it before the cache is read.
// Safe for concurrent use.
func (c *Controller) UpcomingVolumes(v provisioning.Volume, claim types.UID) []provisioning.Volume {
	return c.volumesSharing(v, claim, c.isUpcoming)
}

// isUpcoming reports whether the driver may be working on the volume, or its PersistentVolume is being saved. A claim
// that itself waits for a deletion must let that go first, also while it looks whether the wait is over.
func (c *Controller) isUpcoming(other claimstate.Volume) bool {
	if _, isFirstCall := other.State.(provisioning.Beginning); isFirstCall {
		return !c.deletions.IsWaiting(other.UID)
	}
	open, isOpen := other.State.(provisioning.Uncertain)
	if !isOpen {
		return true
	}
	// An open operation may fail until another volume is deleted, so it counts only until its last unanswered call has
	// settled.
	mayBeRunning := open.Calls.Wait(time.Now(), c.machine.Spacing(open.Plan)) > 0
	return mayBeRunning && !c.deletions.IsWaiting(other.UID)
}

// volumesSharing returns the volumes of other claims that may have the data of v, that the cache has no
// PersistentVolume for, and for which counts returns true.
func (c *Controller) volumesSharing(
	v provisioning.Volume, claim types.UID, counts func(claimstate.Volume) bool,
) (sharing []provisioning.Volume) {
	for _, other := range c.states.Sharing(v, claim) {
		if _, saved := other.State.(provisioning.Saved); saved && c.cache.PV(other.Name) != nil {
			continue
		}
		if counts(other) {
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

// volumeOf returns the volume with that handle, which the driver has returned for the plan and which has no
// PersistentVolume.
func (c *Controller) volumeOf(plan *provisioning.Plan, handle string) provisioning.Volume {
	v := claimstate.RequestedVolume(plan)
	v.Handle = handle
	// The PersistentVolume that was built from the driver's answer tells more about the directory than the request.
	if unsaved, ok := c.states.Get(plan.Claim.UID).(provisioning.Unsaved); ok {
		v.Directory = directory.OfPV(unsaved.PV)
	}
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

// dataHolder is a PersistentVolume that may have the data of a volume. The zero value is none.
type dataHolder struct {
	pvName  string
	certain bool
}

// holderOfData returns the PersistentVolume with the handle or the directory of the claim's volume.
// It only spares a report or shortens a pause, so what can't be read counts as no holder.
func (c *Controller) holderOfData(ctx context.Context, p *pass, handle string) dataHolder {
	if name, _ := c.holderOf(ctx, p, handle); name != "" {
		return dataHolder{pvName: name, certain: true}
	}

	v := c.volumeOf(p.operation().Plan, handle)
	others, _ := c.reader.CurrentSharing(ctx, v)
	var doubtful dataHolder
	for _, other := range others {
		if other.Handle == handle || guard.HoldsDirectory(other, v) {
			return dataHolder{pvName: other.Name, certain: true}
		}
		doubtful.pvName = other.Name
	}
	return doubtful
}
