package sharing

import (
	"context"
	"fmt"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Some drivers keep only the first characters of a name, and return the volume that they have under it. A template puts
// the claim's UID at the end, so that several claims can then get one volume. This file lets only the first keep it.

const cutNameAdvice = "driver probably keeps only the first characters of the name %q: " +
	"shorten or remove --volume-name-template, or lower --volume-name-max-length to what the driver keeps"

// HasEarlierName reports whether the flags would give the volume another name than the recorded one.
func (c *Checker) HasEarlierName(plan *provisioning.Plan) bool {
	name, err := c.reader.Settings.ClaimVolumeName(plan.Claim)
	return err == nil && name != plan.VolumeName()
}

// nameMayCollide reports whether the name of the volume may come from a template, which an earlier process may have had.
func (c *Checker) nameMayCollide(plan *provisioning.Plan) bool {
	return c.reader.Settings.VolumeNameTemplate.Text != "" || c.HasEarlierName(plan)
}

// WithholdIfTaken returns the input for a new volume that is another claim's, or of which that is unknown. It
// returns nil if the volume may be saved.
func (c *Checker) WithholdIfTaken(ctx context.Context, s provisioning.Unsaved, standing provisioning.Standing) provisioning.Input {
	if !c.nameMayCollide(s.Plan) || directory.FixesHandle(s.Plan.Request.GetParameters(), s.Handle) {
		return nil
	}
	holder, err := c.holderOf(ctx, s.Plan, s.Handle)
	switch {
	case err != nil:
		return provisioning.PVRefused{Err: err, Orphaned: standing == provisioning.Orphaned}
	case holder == "":
		return nil
	case standing == provisioning.Orphaned && c.isSpent(holder):
		return c.LeaveTo(holder, s.Handle)
	}
	return c.withholdTruncated(s.Plan, holder, provisioning.InUseBy(holder, s.Handle), standing)
}

// NameMayBeTruncated reports whether the driver may have returned a volume that it has made for another claim.
func (c *Checker) NameMayBeTruncated(plan *provisioning.Plan, handle string) bool {
	return c.nameMayCollide(plan) && !strings.Contains(handle, string(plan.Claim.UID))
}

// withholdTruncated returns the input that ends an operation without its volume. holder has that volume; empty if that is unknown.
func (c *Checker) withholdTruncated(plan *provisioning.Plan, holder string, cause error, standing provisioning.Standing) provisioning.VolumeInUse {
	err := fmt.Errorf("%w. The "+cutNameAdvice, cause, plan.VolumeName())
	if holder == "" { // An earlier call for this claim may just as well have created the volume.
		err = fmt.Errorf("%w. If a new PVC gets this volume too, the "+cutNameAdvice, cause, plan.VolumeName())
	}
	// A deleted claim is not tried again, and one with an outdated name gets the new name at once. Neither has to wait.
	if standing == provisioning.Orphaned || c.HasEarlierName(plan) {
		return withhold(err)
	}
	return c.withholdAndPause(plan, holder, err)
}
