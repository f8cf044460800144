package provisioner

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// UpcomingVolumes returns the volumes of other claims that are about to get a PersistentVolume, or whose
// PersistentVolume the cache does not have yet, and that may have the data of v. Safe for concurrent use.
func (c *Controller) UpcomingVolumes(v provisioning.Volume, claim types.UID) (upcoming []provisioning.Volume) {
	for _, state := range c.states.upcoming(v, claim) {
		if saved, ok := state.(provisioning.Saved); ok {
			if pv := c.cache.PV(saved.PV); pv != nil { // it may have come since the caller read the cache
				upcoming = append(upcoming, c.reader.VolumeOf(pv))
			} else {
				upcoming = append(upcoming, c.volumeFor(saved.Claim, saved.PV, ""))
			}
			continue
		}
		op, _ := provisioning.OperationOf(state)
		unsaved, _ := state.(provisioning.Unsaved)
		upcoming = append(upcoming, c.volumeFor(op.Plan.Claim, op.Plan.VolumeName(), unsaved.Handle))
	}
	return upcoming
}

// UnsavedPV returns the name of a PersistentVolume of another claim that is about to be created for the volume with the
// handle; "" if there is none. Safe for concurrent use.
func (c *Controller) UnsavedPV(handle string, claim types.UID) string {
	if upcoming := c.UpcomingVolumes(provisioning.Volume{Handle: handle}, claim); len(upcoming) > 0 {
		return upcoming[0].Name
	}
	return ""
}

// volumeFor returns the claim's volume, which has no PersistentVolume.
func (c *Controller) volumeFor(claim *corev1.PersistentVolumeClaim, name, handle string) provisioning.Volume {
	return provisioning.Volume{
		Name: name, Handle: handle, Claim: types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name},
		Class: c.cache.Class(volume.ClassName(claim)),
	}
}

// checkUnused returns an error if the volume that was created for the plan may have data that somebody needs, or if
// that is unknown.
func (c *Controller) checkUnused(ctx context.Context, handle string, plan *provisioning.Plan) error {
	doomed := c.volumeFor(plan.Claim, plan.VolumeName(), handle)
	others := c.UpcomingVolumes(doomed, plan.Claim.UID)
	pv, err := c.reader.PV(ctx, doomed.Name) // another process may just have saved it
	if err != nil {
		return err
	}
	if c.instance.Owns(pv) {
		others = append(others, c.reader.VolumeOf(pv))
	}
	if err := provisioning.CheckUnused(doomed, others); err != nil {
		return err
	}
	return c.reader.CheckVolumeUnused(ctx, doomed)
}
