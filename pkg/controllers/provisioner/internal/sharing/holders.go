package sharing

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// This file finds the holders of a volume's data: other volumes with the same handle or directory,
// which either have a PersistentVolume or are about to get one.

// Upcoming returns the volumes of other claims that may have the data of v, and that have no cached
// PersistentVolume yet.
func (c *Checker) Upcoming(v provisioning.BackingVolume, claim types.UID) []provisioning.BackingVolume {
	return c.volumesSharing(v, claim, c.isUpcoming)
}

// isUpcoming reports whether the driver may be working on the volume, or its PV is being saved.
func (c *Checker) isUpcoming(other claimstate.UpcomingVolume) bool {
	// A claim that is itself waiting for a deletion must not block that deletion, not even while it
	// checks whether its wait is over. A volume has a rank once the driver has returned it.
	if isReturned := other.Rank != 0; !isReturned && c.deletions.IsWaiting(other.UID) {
		return false
	}

	uncertain, isUncertain := other.State.(provisioning.Uncertain)
	if !isUncertain {
		return true
	}
	// The claim is between two calls, and may keep failing until another volume is deleted. So its
	// volume counts only until the last unanswered call has presumably ended in the driver.
	return uncertain.Calls.Wait(time.Now(), c.machine.Spacing(uncertain.Plan)) > 0
}

// volumesSharing returns the volumes of other claims that may have the data of v and for which
// include returns true. It leaves out the saved volumes whose PersistentVolume is in the cache.
func (c *Checker) volumesSharing(
	v provisioning.BackingVolume, claim types.UID, include func(claimstate.UpcomingVolume) bool,
) (found []provisioning.BackingVolume) {
	for _, other := range c.states.Sharing(v, claim) {
		if _, saved := other.State.(provisioning.Saved); saved && c.reader.Cache.PV(other.Name) != nil {
			continue
		}
		if include(other) {
			found = append(found, other.BackingVolume)
		}
	}
	return found
}

// VolumeOf describes the volume with the handle, which the driver has returned for the plan and
// which has no PersistentVolume.
func (c *Checker) VolumeOf(plan *provisioning.Plan, handle string) provisioning.BackingVolume {
	v := claimstate.RequestedVolume(plan)
	v.Handle = handle
	// The PV that was built from the driver's response says more about the directory than the request.
	if unsaved, ok := c.states.Get(plan.Claim.UID).(provisioning.Unsaved); ok {
		v.Directory = directory.OfPV(unsaved.PV)
	}
	return v
}

// CheckUnused returns an error if target may have data that somebody needs, or if that is unknown.
// target is a volume that was created for the claim and is about to be deleted.
func (c *Checker) CheckUnused(ctx context.Context, target provisioning.BackingVolume, claim types.UID) error {
	var saved []provisioning.BackingVolume
	upcoming := c.Upcoming(target, claim)
	pv, err := c.reader.PV(ctx, target.Name) // Another process may just have saved it.
	if err != nil {
		return err
	}
	if c.reader.Instance().Owns(pv) {
		saved = append(saved, c.reader.VolumeOf(pv))
	}

	if err := provisioning.CheckUnused(target, slices.Concat(upcoming, saved)); err != nil {
		return err
	}
	return c.reader.CheckVolumeUnused(ctx, target)
}

// dataHolder is a PersistentVolume that may have the data of a volume. It is zero if there is none.
type dataHolder struct {
	pvName string
	// certain is false if the PersistentVolume only might have the data.
	certain bool
}

// holderOfData returns the PersistentVolume with the handle or the directory of the claim's volume. It
// ignores read errors, because a holder only avoids a report to the administrator or shortens a pause.
func (c *Checker) holderOfData(ctx context.Context, plan *provisioning.Plan, handle string) dataHolder {
	if name, _ := c.holderOfHandle(ctx, plan, handle); name != "" {
		return dataHolder{pvName: name, certain: true}
	}

	v := c.VolumeOf(plan, handle)
	others, _ := c.reader.CurrentSharing(ctx, v)
	var doubtful dataHolder
	for _, other := range others {
		if deleteguard.HoldsData(other, v) {
			return dataHolder{pvName: other.Name, certain: true}
		}
		doubtful.pvName = other.Name
	}
	return doubtful
}

// holderOfHandle returns the name of another claim's PersistentVolume that has the handle, or "". A
// PersistentVolume that is about to be saved counts too, if its volume was ready first.
func (c *Checker) holderOfHandle(ctx context.Context, plan *provisioning.Plan, handle string) (string, error) {
	own := c.states.VolumeOf(plan.Claim.UID)
	cameFirst := func(other claimstate.UpcomingVolume) bool {
		// A volume has no rank until it is ready to be saved, and so comes after all that have one.
		isEarlier := own.Rank == 0 || other.Rank < own.Rank
		return other.Rank != 0 && isEarlier
	}
	if unsaved := c.volumesSharing(provisioning.BackingVolume{Handle: handle}, plan.Claim.UID, cameFirst); len(unsaved) > 0 {
		return unsaved[0].Name, nil
	}

	isOfOtherClaim := func(pv *corev1.PersistentVolume) bool {
		return pv.Name != own.Name && !c.reader.Settings.IsVolumeOf(pv, plan.Claim.UID, "", c.reader.Translator)
	}
	// Look in the cache first. A cached PersistentVolume counts even if it no longer exists,
	// because its volume may then have been deleted since the driver returned the handle.
	pvs := c.reader.PVsByHandle(handle)
	if !slices.ContainsFunc(pvs, isOfOtherClaim) {
		var err error
		if pvs, err = c.reader.OtherPVs(ctx, handle, own.Name); err != nil {
			return "", err
		}
	}
	if i := slices.IndexFunc(pvs, isOfOtherClaim); i >= 0 {
		return pvs[i].Name, nil
	}
	return "", nil
}

// wasRemovedDuringCall reports whether a PV with the handle has vanished since CreateVolume began.
func (c *Checker) wasRemovedDuringCall(plan *provisioning.Plan, handle string) bool {
	return slices.Contains(c.states.VolumeOf(plan.Claim.UID).Removed, handle)
}

// OnPVRemoved queues the claims that couldn't have their volume because pv had it.
func (c *Checker) OnPVRemoved(pv *corev1.PersistentVolume) {
	for _, claim := range c.states.NoteRemoved(pv.Name, c.reader.HandleOf(pv)) {
		c.claimQueue.Add(claim)
	}
}
