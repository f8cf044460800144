package provisioner

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Some drivers keep only the first characters of a name, and return the volume that they have under it. A template puts
// the claim's UID at the end, so that several claims can then get one volume. This file lets only the first keep it.

func (c *Controller) hasNameTemplate() bool { return c.settings.VolumeNameTemplate.Text != "" }

// refuseTakenVolume returns the input for a new volume that is another claim's, or of which that is unknown. It
// returns nil if the volume may be saved.
func (c *Controller) refuseTakenVolume(ctx context.Context, p *pass, s provisioning.Unsaved, orphaned bool) provisioning.Input {
	if !c.hasNameTemplate() {
		return nil
	}
	holder, err := c.holderOf(ctx, p, s)
	switch {
	case err != nil:
		return provisioning.PVRefused{Err: err, Orphaned: orphaned}
	case holder == "":
		return nil
	}
	err = fmt.Errorf("%w. The driver probably keeps only the first characters of the name %q: "+
		"shorten or remove --volume-name-template, or lower --volume-name-max-length to what the driver keeps",
		provisioning.InUseBy(holder, s.Handle), s.PV.Name)
	if orphaned {
		return provisioning.VolumeInUse{Err: err}
	}
	c.states.setHolder(p.uid, holder)
	return provisioning.VolumeInUse{Err: outcome.WithSlow(outcome.Failed, err)}
}

// holderOf returns the PersistentVolume, saved or about to be, with which another claim has the volume; empty for none.
func (c *Controller) holderOf(ctx context.Context, p *pass, s provisioning.Unsaved) (string, error) {
	rank := c.states.volumeOf(p.uid).rank
	cameFirst := func(other claimVolume) bool { return other.rank < rank }
	if unsaved := c.volumesSharing(provisioning.Volume{Handle: s.Handle}, p.uid, cameFirst); len(unsaved) > 0 {
		return unsaved[0].Name, nil
	}
	isAnothers := func(pv *corev1.PersistentVolume) bool {
		return pv.Name != s.PV.Name && !c.settings.IsVolumeOf(pv, p.uid, "", c.translator)
	}
	// The cache counts even if it is out of date: the volume may then have been deleted since the driver returned it.
	pvs := c.reader.PVsByHandle(s.Handle)
	if !slices.ContainsFunc(pvs, isAnothers) {
		var err error
		if pvs, err = c.reader.OtherPVs(ctx, s.Handle, s.PV.Name); err != nil {
			return "", err
		}
	}
	if i := slices.IndexFunc(pvs, isAnothers); i >= 0 {
		return pvs[i].Name, nil
	}
	return "", nil
}

// checkNotDeleted returns an error if the driver may have returned another claim's volume, and deleted it before the
// response arrived. The request must be repeated then.
func (c *Controller) checkNotDeleted(p *pass, handle string) error {
	if !slices.Contains(c.states.volumeOf(p.uid).removed, handle) {
		return nil
	}
	return outcome.With(outcome.Background, fmt.Errorf(
		"volume %q was deleted with another PersistentVolume during the call, so the request is repeated", handle))
}

// onPVRemoved queues the claims that were refused the volume of pv.
func (c *Controller) onPVRemoved(pv *corev1.PersistentVolume) {
	if c.hasNameTemplate() {
		for _, claim := range c.states.noteRemoved(pv.Name, c.reader.HandleOf(pv)) {
			c.claims.Add(claim)
		}
	}
}
