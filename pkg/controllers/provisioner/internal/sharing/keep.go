package sharing

import (
	"context"
	"fmt"
	"slices"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// This file handles leftovers that must be kept. A leftover is a volume that CreateVolume has returned
// but that won't be bound to its claim. deleteguard.Leftover.Judge decides to keep a leftover if it may hold
// somebody's data. The functions here return the state machine's input that ends the operation. They
// delete nothing, and only decide what the user is told and when the claim is retried.

// KeepUnneeded ends an operation whose claim doesn't need the volume. The volume is reported to the
// administrator, unless a PersistentVolume is known to have its data.
func (c *Checker) KeepUnneeded(ctx context.Context, leftover deleteguard.Leftover) provisioning.Input {
	plan := leftover.Operation.Plan
	logKept(ctx, leftover)

	if holder := c.holderOfData(ctx, plan, leftover.Handle); holder.certain {
		return c.LeaveTo(holder.pvName, leftover.Handle)
	}
	if leftover.Judge() == deleteguard.KeepRetained { // No later claim inherits this volume.
		return provisioning.Abandoned{
			Reason: provisioning.ReportKept,
			Cause:  fmt.Sprintf("the PVC no longer needs it, but %s. It is unusable: %v", leftover.Explain(), leftover.Flaw),
		}
	}
	return provisioning.Abandoned{
		Reason: provisioning.ReportShared,
		Cause:  "the PVC no longer needs it, but " + leftover.Explain() + ". " + leftover.Inheritance(),
	}
}

// LeaveTo ends an operation whose claim doesn't need the volume, and leaves the data to the named PV.
func (c *Checker) LeaveTo(pvName, handle string) provisioning.Input {
	if !c.isBeingRemoved(pvName) {
		return provisioning.VolumeInUse{Err: provisioning.InUseBy(pvName, handle)}
	}

	const cause = "the PVC no longer needs it, and PersistentVolume %s is being removed and won't delete volume %q"
	return provisioning.Abandoned{Reason: provisioning.ReportShared, Cause: fmt.Sprintf(cause, pvName, handle)}
}

// isBeingRemoved reports whether a PersistentVolume is about to vanish and won't delete its volume
// anymore. If a call has recreated that volume, nothing would ever delete it, so it must be reported.
func (c *Checker) isBeingRemoved(pvName string) bool {
	pv := c.reader.Cache.PV(pvName)
	return pv != nil && (c.deletions.HasErased(pv.UID) || deleteguard.HasGivenUp(pv))
}

// KeepUnlessSaved is like KeepUnneeded, for an operation that was about to save its PersistentVolume.
// An earlier attempt or another process may have saved it already, and then its reclaim policy applies.
func (c *Checker) KeepUnlessSaved(ctx context.Context, s provisioning.Unsaved) provisioning.Input {
	const orphaned = true
	live, err := c.reader.PV(ctx, s.PV.Name)
	switch {
	case err != nil:
		return provisioning.PVRefused{Err: err, Orphaned: orphaned}
	case c.reader.Instance().Owns(live) && c.reader.HandleOf(live) == c.reader.HandleOf(s.PV):
		return c.reader.Instance().CompareExisting(s.PV, live, orphaned)
	}
	return c.KeepUnneeded(ctx, deleteguard.Leftover{Kind: deleteguard.Unclaimed, Operation: s.Operation, Handle: s.Handle})
}

// KeepUnusable ends an operation whose volume doesn't fit its request. A claim that still needs a
// volume gets a Warning, and pauses as it does after an invalid request. If report isn't nil, the
// caller must deliver that report to the administrator before the operation ends.
func (c *Checker) KeepUnusable(
	ctx context.Context, leftover deleteguard.Leftover, standing provisioning.Standing,
) (input provisioning.Input, report *provisioning.Report) {
	plan := leftover.Operation.Plan
	fate := leftover.Judge()
	// Orphaned means that the claim no longer needs the volume. KeepUnneeded handles that case,
	// except for a volume that may have been imported, which the state machine reports by itself.
	if standing == provisioning.Orphaned && fate != deleteguard.KeepImported {
		return c.KeepUnneeded(ctx, leftover), nil
	}
	logKept(ctx, leftover)

	holder := c.holderOfData(ctx, plan, leftover.Handle)
	warning := unusableWarning(leftover, holder)
	switch fate {
	case deleteguard.KeepTruncated:
		// The driver may have truncated the name and returned another claim's volume. But if an earlier
		// call of this operation got no final answer, and no PersistentVolume is known to have the
		// volume, then that call has probably created the volume.
		if leftover.Operation.Progress.Open && !holder.certain {
			report = c.reportKept(leftover)
		}
		blamesTruncation := report == nil || c.HasEarlierName(plan)
		if blamesTruncation {
			return c.withholdTruncated(plan, holder.pvName, warning, standing), report
		}
	case deleteguard.KeepOlder, deleteguard.KeepReused:
		// The volume may be older than the request. Its PersistentVolume often vanishes during the
		// call if a claim is deleted and immediately recreated with a larger size.
		if c.wasRemovedDuringCall(plan, leftover.Handle) {
			const format = "%w; the PersistentVolume of volume %q was deleted during the call, so the request is repeated"
			return withhold(fmt.Errorf(format, leftover.Flaw, leftover.Handle)), nil
		}
		if !holder.certain {
			report = c.reportKept(leftover)
		}
	case deleteguard.KeepImported, deleteguard.KeepRetained, deleteguard.Erase:
		// Any report on an imported volume is left to the state machine. The other fates don't get here.
	}

	if standing == provisioning.Orphaned { // A deleted claim is not retried, so it doesn't have to pause.
		return withhold(warning), nil
	}
	return c.withholdAndPause(plan, holder.pvName, warning), report
}

func (c *Checker) reportKept(leftover deleteguard.Leftover) *provisioning.Report {
	report := c.machine.LookFor(leftover.Operation.Plan, provisioning.ReportShared, leftover.Explain())
	report.Event.Secondary = true // The Warning is what explains why the claim is Pending.
	return &report
}

// unusableWarning tells the owner of a claim why it can't have the volume, and what to do.
func unusableWarning(leftover deleteguard.Leftover, holder dataHolder) error {
	if holder.certain { // Removing this volume in the storage system would break that PersistentVolume.
		return fmt.Errorf("%w, and doesn't fit the request (%s). The PVC is retried when that PersistentVolume is gone",
			provisioning.InUseBy(holder.pvName, leftover.Handle), leftover.Flaw.Error())
	}

	var advice string
	switch leftover.Judge() {
	case deleteguard.KeepTruncated:
		advice = "recreate the PVC to request a volume with another name, and delete this one in the storage system only if nobody needs its data"
	case deleteguard.KeepImported:
		advice = "recreate the PVC with that capacity, or expand the volume in the storage system"
	case deleteguard.KeepOlder, deleteguard.KeepReused, deleteguard.KeepRetained, deleteguard.Erase:
		advice = "to use it with its data, recreate the PVC with the volume's size and without a data source. " +
			"Or remove the volume in the storage system, if no PersistentVolume uses its data and nobody needs it"
	}
	return fmt.Errorf("%w; %s: %s", leftover.Flaw, leftover.Explain(), advice)
}

// withhold returns the input that ends an operation without saving or deleting its volume. The
// claim is retried with the normal backoff.
func withhold(cause error) provisioning.VolumeInUse {
	return provisioning.VolumeInUse{Err: outcome.With(outcome.Failed, cause)}
}

// withholdAndPause is like withhold, but the claim pauses before it is retried. If holder names a
// PersistentVolume, the pause ends as soon as that PersistentVolume is gone.
func (c *Checker) withholdAndPause(plan *provisioning.Plan, holder string, cause error) provisioning.VolumeInUse {
	c.states.SetHolder(plan.Claim.UID, holder)
	return provisioning.VolumeInUse{Err: outcome.WithSlow(outcome.Failed, cause)}
}

func logKept(ctx context.Context, leftover deleteguard.Leftover) {
	klog.FromContext(ctx).V(2).Info("Keeping a volume that gets no PersistentVolume",
		"PV", klog.KRef("", leftover.Operation.Plan.VolumeName()), "volumeHandle", leftover.Handle,
		"reason", leftover.Explain())
}

// EndOfOrphan is for an operation whose claim no longer needs the volume. It returns the input that
// ends the operation if its request must not be repeated, and otherwise nil.
func (c *Checker) EndOfOrphan(op provisioning.Operation) provisioning.Input {
	orphan := deleteguard.Orphan{Operation: op, Volume: claimstate.RequestedVolume(op.Plan)}
	orphan.Volume.Handle = c.states.VolumeOf(op.Plan.Claim.UID).Handle
	if orphan.Volume.Directory.Known || orphan.Volume.Handle != "" {
		isBeingRemoved := func(other provisioning.BackingVolume) bool { return c.isBeingRemoved(other.Name) }
		orphan.Others = slices.DeleteFunc(c.reader.Sharing(orphan.Volume), isBeingRemoved)
	}
	return orphan.End()
}
