package provisioner

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Some drivers keep only the first characters of a name, and return the volume that they have under it. A template puts
// the claim's UID at the end, so that several claims can then get one volume. This file lets only the first keep it.

const cutNameAdvice = "The driver probably keeps only the first characters of the name %q: " +
	"shorten or remove --volume-name-template, or lower --volume-name-max-length to what the driver keeps"

// hasEarlierName reports whether the flags would give the volume another name than the recorded one.
func (c *Controller) hasEarlierName(plan *provisioning.Plan) bool {
	name, err := c.settings.ClaimVolumeName(plan.Claim)
	return err == nil && name != plan.VolumeName()
}

// nameMayCollide reports whether the name of the volume may come from a template, which an earlier process may have had.
func (c *Controller) nameMayCollide(plan *provisioning.Plan) bool {
	return c.settings.VolumeNameTemplate.Text != "" || c.hasEarlierName(plan)
}

// refuseTakenVolume returns the input for a new volume that is another claim's, or of which that is unknown. It
// returns nil if the volume may be saved.
func (c *Controller) refuseTakenVolume(ctx context.Context, p *pass, s provisioning.Unsaved, orphaned bool) provisioning.Input {
	if !c.nameMayCollide(s.Plan) || directory.FixesHandle(s.Plan.Request.GetParameters(), s.Handle) {
		return nil
	}
	holder, err := c.holderOf(ctx, p, s.Handle)
	switch {
	case err != nil:
		return provisioning.PVRefused{Err: err, Orphaned: orphaned}
	case holder == "":
		return nil
	}
	return c.refuse(p, holder, provisioning.InUseBy(holder, s.Handle), orphaned)
}

// mayBeAnothers reports whether the driver may have returned a volume that it has made for another claim.
func (c *Controller) mayBeAnothers(plan *provisioning.Plan, handle string) bool {
	return c.nameMayCollide(plan) && !strings.Contains(handle, string(plan.Claim.UID))
}

// refuse returns the input that ends an operation without its volume. holder has that volume; empty if that is unknown.
func (c *Controller) refuse(p *pass, holder string, cause error, orphaned bool) provisioning.VolumeInUse {
	plan := p.operation().Plan
	err := fmt.Errorf("%w. "+cutNameAdvice, cause, plan.VolumeName())
	// A deleted claim is not tried again, and one with an outdated name gets the new name at once. Neither has to wait.
	if orphaned || c.hasEarlierName(plan) {
		return provisioning.VolumeInUse{Err: outcome.With(outcome.Failed, err)}
	}
	return c.pauseFor(p, holder, err)
}

// pauseFor returns the input that ends an operation and pauses its claim. If holder names a
// PersistentVolume, the pause ends as soon as that is gone.
func (c *Controller) pauseFor(p *pass, holder string, cause error) provisioning.VolumeInUse {
	if holder != "" {
		c.states.SetHolder(p.uid, holder)
	}
	return provisioning.VolumeInUse{Err: outcome.WithSlow(outcome.Failed, cause)}
}

// holderOf returns the PersistentVolume, saved or about to be, with which another claim has the volume; empty for none.
func (c *Controller) holderOf(ctx context.Context, p *pass, handle string) (string, error) {
	own := c.states.VolumeOf(p.uid)
	// The rank is zero while the call has not ended. Then every volume that is about to be saved came first.
	cameFirst := func(other claimstate.Volume) bool { return own.Rank == 0 || other.Rank < own.Rank }
	if unsaved := c.volumesSharing(provisioning.Volume{Handle: handle}, p.uid, cameFirst); len(unsaved) > 0 {
		return unsaved[0].Name, nil
	}
	isAnothers := func(pv *corev1.PersistentVolume) bool {
		return pv.Name != own.Name && !c.settings.IsVolumeOf(pv, p.uid, "", c.translator)
	}
	// The cache counts even if it is out of date: the volume may then have been deleted since the driver returned it.
	pvs := c.reader.PVsByHandle(handle)
	if !slices.ContainsFunc(pvs, isAnothers) {
		var err error
		if pvs, err = c.reader.OtherPVs(ctx, handle, own.Name); err != nil {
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
	if !c.wasRemovedDuringCall(p, handle) || !c.nameMayCollide(p.operation().Plan) {
		return nil
	}
	return outcome.With(outcome.Background, fmt.Errorf(
		"volume %q was deleted with another PersistentVolume during the call, so the request is repeated", handle))
}

// wasRemovedDuringCall reports whether a PersistentVolume with the handle has vanished since the call began.
func (c *Controller) wasRemovedDuringCall(p *pass, handle string) bool {
	return slices.Contains(c.states.VolumeOf(p.uid).Removed, handle)
}

// onPVRemoved queues the claims that were refused the volume of pv.
func (c *Controller) onPVRemoved(pv *corev1.PersistentVolume) {
	for _, claim := range c.states.NoteRemoved(pv.Name, c.reader.HandleOf(pv)) {
		c.claims.Add(claim)
	}
}
