package sharing

import (
	"context"
	"fmt"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// Some drivers keep only the first characters of a volume's name, and return any volume that they
// already have under that name. --volume-name-template puts the claim's UID at the end of the name,
// so several claims can then get the same volume. This file lets only the first claim keep it.

const cutNameAdvice = "driver probably keeps only the first characters of the name %q: " +
	"shorten or remove --volume-name-template, or lower --volume-name-max-length to what the driver keeps"

// HasEarlierName reports whether the current flags would give the plan's volume a different name.
func (c *Checker) HasEarlierName(plan *provisioning.Plan) bool {
	name, err := c.reader.Settings.ClaimVolumeName(plan.Claim)
	return err == nil && name != plan.VolumeName()
}

// nameMayCollide reports whether the volume's name may come from the current or an earlier template.
func (c *Checker) nameMayCollide(plan *provisioning.Plan) bool {
	return c.reader.Settings.VolumeNameTemplate.Text != "" || c.HasEarlierName(plan)
}

// WithholdIfTaken returns nil if the new volume may be saved. If the volume belongs to another claim,
// or if that can't be read, it returns the state machine's input that keeps it from being saved.
func (c *Checker) WithholdIfTaken(
	ctx context.Context, s provisioning.Unsaved, standing provisioning.Standing,
) provisioning.Input {
	// A class whose parameters spell out the handle gives one volume to all its claims on purpose.
	if !c.nameMayCollide(s.Plan) || directory.FixesHandle(s.Plan.Request.GetParameters(), s.Handle) {
		return nil
	}

	holder, err := c.holderOfHandle(ctx, s.Plan, s.Handle)
	switch {
	case err != nil:
		return provisioning.PVRefused{Err: err, Orphaned: standing == provisioning.Orphaned}
	case holder == "":
		return nil
	case standing == provisioning.Orphaned && c.isBeingRemoved(holder):
		return c.LeaveTo(holder, s.Handle) // Neither the claim nor the holder needs the volume.
	}
	return c.withholdTruncated(s.Plan, holder, provisioning.InUseBy(holder, s.Handle), standing)
}

// NameMayBeTruncated reports whether the driver may have returned the volume of another claim.
func (c *Checker) NameMayBeTruncated(plan *provisioning.Plan, handle string) bool {
	return c.nameMayCollide(plan) && !strings.Contains(handle, string(plan.Claim.UID))
}

// withholdTruncated returns the input that ends an operation without giving the claim its volume.
// holder is the PersistentVolume that has the volume, or "" if none is known.
func (c *Checker) withholdTruncated(
	plan *provisioning.Plan, holder string, cause error, standing provisioning.Standing,
) provisioning.VolumeInUse {
	err := fmt.Errorf("%w. The "+cutNameAdvice, cause, plan.VolumeName())
	if holder == "" { // An earlier call for this claim may just as well have created the volume.
		err = fmt.Errorf("%w. If a new PVC gets this volume too, the "+cutNameAdvice, cause, plan.VolumeName())
	}

	// A deleted claim is not retried, and a claim with an outdated volume name gets the new name
	// immediately. Neither has to pause.
	if standing == provisioning.Orphaned || c.HasEarlierName(plan) {
		return withhold(err)
	}
	return c.withholdAndPause(plan, holder, err)
}
