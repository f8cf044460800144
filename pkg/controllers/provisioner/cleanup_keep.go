package provisioner

import (
	"context"
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file ends the operations whose volume guard.Leftover keeps. It deletes nothing, and only
// decides what the user is told and when the claim is retried.

const logKeeping = "Keeping a volume that gets no PersistentVolume"

// keepUnneeded ends an operation whose claim doesn't need the volume. The volume is reported, unless a
// PersistentVolume is known to have its data.
func (c *Controller) keepUnneeded(ctx context.Context, p *pass, leftover guard.Leftover) provisioning.Input {
	plan := leftover.Operation.Plan
	volumeLogger(ctx, plan.VolumeName(), leftover.Handle).V(2).Info(logKeeping, "reason", leftover.Explain())

	if holder := c.holderOfData(ctx, p, leftover.Handle); holder.certain {
		return provisioning.VolumeInUse{Err: provisioning.InUseBy(holder.pvName, leftover.Handle)}
	}
	return provisioning.Abandoned{
		Reason: provisioning.ReportShared,
		Cause:  "the PVC no longer needs it, but " + leftover.Explain(),
	}
}

// keepUnlessSaved is keepUnneeded for an orphaned operation that was about to save its
// PersistentVolume. An earlier attempt or another process may have saved it already, and then its
// reclaim policy applies.
func (c *Controller) keepUnlessSaved(ctx context.Context, p *pass, s provisioning.Unsaved) provisioning.Input {
	const orphaned = true
	live, err := c.reader.PV(ctx, s.PV.Name)
	switch {
	case err != nil:
		return provisioning.PVRefused{Err: err, Orphaned: orphaned}
	case c.instance.Owns(live) && c.reader.HandleOf(live) == c.reader.HandleOf(s.PV):
		return c.instance.CompareExisting(s.PV, live, orphaned)
	}
	return c.keepUnneeded(ctx, p, leftoverOf(s, guard.Unclaimed))
}

// keepUnusable ends an operation whose volume doesn't fit its request. A claim that still needs a
// volume gets a Warning, and pauses as it does after an invalid request.
func (c *Controller) keepUnusable(ctx context.Context, p *pass, leftover guard.Leftover) provisioning.Input {
	op, fate := leftover.Operation, leftover.Judge()
	// A new leader learns of a deletion from the API server, before its cache does.
	orphaned := provisioning.IsOrphaned(p.cached) || !op.Progress.OrphanedSince.IsZero()
	if orphaned && fate != guard.KeepImported { // The machine has a report of its own for an imported volume.
		return c.keepUnneeded(ctx, p, leftover)
	}
	volumeLogger(ctx, op.Plan.VolumeName(), leftover.Handle).V(2).Info(logKeeping, "reason", leftover.Explain())

	holder := c.holderOfData(ctx, p, leftover.Handle)
	warning := unusableWarning(leftover, holder)
	switch fate {
	case guard.KeepTruncated:
		return c.refuse(p, holder.pvName, warning, orphaned)
	case guard.KeepOlder, guard.KeepReused:
		// This is usual if a claim is deleted and immediately recreated with a larger size.
		if c.wasRemovedDuringCall(p, leftover.Handle) {
			const format = "%w; the PersistentVolume of volume %q was deleted during the call, so the request is repeated"
			return provisioning.VolumeInUse{Err: outcome.With(outcome.Failed, fmt.Errorf(format, leftover.Flaw, leftover.Handle))}
		}
		if !holder.certain {
			report := c.machine.LookFor(op.Plan, provisioning.ReportShared, leftover.Explain())
			report.Event.Secondary = true // The Warning is what explains why the claim is Pending.
			c.report(ctx, p, report)
		}
	case guard.KeepImported, guard.Erase:
	}

	if orphaned { // A deleted claim is not retried, so it doesn't have to pause.
		return provisioning.VolumeInUse{Err: outcome.With(outcome.Failed, warning)}
	}
	return c.pauseFor(p, holder.pvName, warning)
}

// unusableWarning tells the owner of a claim why it can't have the volume, and what to do.
func unusableWarning(leftover guard.Leftover, holder dataHolder) error {
	if holder.certain { // Removing this volume in the storage system would break that PersistentVolume.
		return fmt.Errorf("%w, and doesn't fit the request (%s). The PVC is retried when that PersistentVolume is gone",
			provisioning.InUseBy(holder.pvName, leftover.Handle), leftover.Flaw.Error())
	}

	var advice string
	switch leftover.Judge() {
	case guard.KeepTruncated:
		advice = "delete it in the storage system only if nobody needs that"
	case guard.KeepImported:
		advice = "recreate the PVC with that capacity, or expand the volume in the storage system"
	case guard.KeepOlder, guard.KeepReused, guard.Erase:
		advice = "to use it with its data, recreate the PVC with the volume's size and without a data source. " +
			"Or remove the volume in the storage system, if no PersistentVolume uses its data and nobody needs it"
	}
	return fmt.Errorf("%w; %s: %s", leftover.Flaw, leftover.Explain(), advice)
}
