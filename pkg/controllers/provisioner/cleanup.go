package provisioner

import (
	"context"
	"errors"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// This file has every way in which the provisioner deletes a leftover, which is a volume that was
// never bound to a claim. deleteguard.Leftover.Judge decides whether a leftover may be deleted.
// TestEveryDeletionAsksTheJudge checks that each of these functions calls Judge.
//
//   - cleanUpUnusable deletes a volume that doesn't fit its request.
//   - cleanUpUnsaved deletes a volume whose PersistentVolume is rejected, or whose claim has got
//     another volume from another process.
//   - saveUnclaimed saves a PersistentVolume for a volume that its claim no longer needs, which
//     hands the volume to the deleter.
//
// An operation is unattended if another provisioner may have served its claim, so its volume must
// not be deleted. In that case cleanUpUnusable skips the call, Machine.discard never asks for
// cleanUpUnsaved, and Unsaved.ToSave sets the reclaim policy to Retain.
//
// Once a PersistentVolume is saved for a claim that needs it, the deleter is responsible for the
// volume. The reclaim policy then applies, even if the claim is deleted before it is bound.

// cleanupTries limits the attempts to delete an unusable volume before the operation continues.
const cleanupTries = 5

// cleanUpUnusable deletes or keeps the volume that the call has returned. flaw says why it is unusable.
func (c *Controller) cleanUpUnusable(
	ctx context.Context, p *pass, call provisioning.Call, flaw error,
) provisioning.Input {
	op := p.operation()
	leftover := deleteguard.Leftover{
		Kind:               deleteguard.Unusable,
		Operation:          op,
		Handle:             p.handle,
		Flaw:               flaw,
		NameMayBeTruncated: c.sharing.NameMayBeTruncated(op.Plan, p.handle),
		// The operation may know this before the cache does, because a new leader reads the claim
		// from the API server.
		Orphaned: op.Progress.IsOrphaned() || claimstate.IsBoundOrDeleted(p.cachedClaim),
	}
	if leftover.Judge() != deleteguard.Erase {
		return c.keepUnusable(ctx, p, leftover) // The volume may hold somebody else's data.
	}

	// Another provisioner may have given the volume of an unattended operation to the claim.
	err := op.Progress.WhyUnattended()
	if !op.Progress.Unattended {
		err = c.deleteWithRetries(ctx, leftover, p.secret)
	}
	return badVolume(call, provisioning.AfterCleanup(op.Plan.VolumeName(), flaw, err))
}

// cleanUpUnsaved deletes or keeps a volume that gets no PersistentVolume.
func (c *Controller) cleanUpUnsaved(ctx context.Context, p *pass, action provisioning.DeleteVolume) provisioning.Input {
	s, ok := p.state.(provisioning.Unsaved)
	if !ok {
		return nil
	}

	leftover := leftoverOf(s, deleteguard.Rejected)
	if action.Extra { // The claim has got another volume.
		leftover.Kind = deleteguard.Extra
	}
	if leftover.Judge() != deleteguard.Erase {
		return c.sharing.KeepUnneeded(ctx, leftover) // The volume may hold somebody else's data.
	}

	// The retries have a time limit, so they can't wait for an outdated Secret to leave the cache.
	secret, _, err := c.readSecret(ctx, s.Plan, s.DeletionHasFailed())
	if err == nil {
		_, err = c.deleteUnused(c.withMigrated(ctx, s.Plan.Translated), leftover, secret)
	}
	switch {
	case errors.Is(err, provisioning.ErrVolumeInUse):
		return provisioning.VolumeInUse{Err: err}
	case err != nil:
		volumeLogger(ctx, s.PV.Name, s.Handle).Error(err,
			"Cannot delete a volume that gets no PersistentVolume, trying again")
	case action.Extra:
		c.metrics.extraVolumes.Inc()
	}
	return provisioning.VolumeDeleted{Err: err}
}

// saveUnclaimed saves the PersistentVolume of an orphaned operation, whose claim no longer needs the
// volume. Kubernetes releases that PersistentVolume immediately, and its reclaim policy applies. If the
// volume may have somebody else's data, it is kept without a PersistentVolume instead.
func (c *Controller) saveUnclaimed(ctx context.Context, p *pass, s provisioning.Unsaved) provisioning.Input {
	const orphaned = true
	others, err := c.reader.OtherPVs(ctx, s.Handle, s.PV.Name)
	switch {
	case len(others) > 0: // Another PersistentVolume has the same handle.
		return c.sharing.LeaveTo(others[0].Name, s.Handle)
	case err != nil:
		return provisioning.PVRefused{Err: err, Orphaned: orphaned}
	}

	// Unless the reclaim policy is Retain, saving the PersistentVolume gets the volume deleted.
	wouldBeDeleted := !deleteguard.Retains(s.ToSave(orphaned))
	if wouldBeDeleted && leftoverOf(s, deleteguard.Unclaimed).Judge() != deleteguard.Erase {
		return c.sharing.KeepUnlessSaved(ctx, s)
	}

	// Exclude an empty volume from rebinding. The next claim of this name would gain nothing from
	// it, and some drivers remove a volume by themselves if it was never bound.
	if rebind.Enabled(c.cache.Class(s.Plan.Class.Name)) && isEmpty(s) {
		s.PV = rebind.WithOptOut(s.PV)
	}
	return c.createPV(ctx, p, s, provisioning.Orphaned)
}

// isEmpty reports whether the volume of an orphaned operation is known to have no data.
func isEmpty(s provisioning.Unsaved) bool {
	return !mayHoldData(s) && s.Plan.Request.GetVolumeContentSource() == nil
}

// mayHoldData reports whether somebody may have written to the volume, although it has no PersistentVolume.
func mayHoldData(s provisioning.Unsaved) bool {
	return s.Progress.Unattended || leftoverOf(s, deleteguard.Unclaimed).Judge() != deleteguard.Erase
}

// keepUnusable ends the operation without deleting its volume.
func (c *Controller) keepUnusable(ctx context.Context, p *pass, leftover deleteguard.Leftover) provisioning.Input {
	standing := provisioning.Living
	if leftover.Orphaned {
		standing = provisioning.Orphaned
	}

	input, report := c.sharing.KeepUnusable(ctx, leftover, standing)
	if report != nil {
		c.report(ctx, p, *report)
	}
	return input
}

func leftoverOf(s provisioning.Unsaved, kind deleteguard.LeftoverKind) deleteguard.Leftover {
	return deleteguard.Leftover{Kind: kind, Operation: s.Operation, Handle: s.Handle}
}

// deleteWithRetries tries deleteUnused up to cleanupTries times, without a pause in between.
func (c *Controller) deleteWithRetries(ctx context.Context, leftover deleteguard.Leftover, secret *corev1.Secret) error {
	for try := 1; ; try++ {
		called, err := c.deleteUnused(ctx, leftover, secret)
		if err == nil || !called || ctx.Err() != nil || try == cleanupTries {
			return err
		}
	}
}

// deleteUnused calls DeleteVolume after checking that no other volume uses the data. called is
// false if that check fails.
func (c *Controller) deleteUnused(
	ctx context.Context, leftover deleteguard.Leftover, secret *corev1.Secret,
) (called bool, err error) {
	plan := leftover.Operation.Plan
	target := c.sharing.VolumeOf(plan, leftover.Handle)
	logger := volumeLogger(ctx, target.Name, target.Handle)

	var wasSent bool
	callEnded := c.recordCleanup(ctx, plan.Claim.UID, target.Handle)
	defer func() { callEnded(wasSent, err) }()

	// Announce the deletion before the check. A claim that gets the same data is then either found by
	// the check, or sees the deletion.
	c.deletions.Begin(plan.Claim.UID, target)
	defer func() { c.deletions.End(plan.Claim.UID, wasSent, err) }()
	for {
		if err := c.sharing.CheckUnused(ctx, target, plan.Claim.UID); err != nil {
			logger.V(2).Info("Keeping a volume that gets no PersistentVolume", "reason", err.Error())
			return false, err
		}

		err := c.driver.DeleteVolume(ctx, &csi.DeleteVolumeRequest{
			VolumeId: target.Handle,
			Secrets:  cluster.SecretValues(secret),
		})
		c.reader.Secrets.ObserveCall(secret, err)
		if err == nil {
			logger.Info("Deleted a volume that gets no PersistentVolume")
		}

		// ErrPostponed means that the call wasn't sent, because the leader lease was overdue or
		// lost. If calls are allowed again, the loop repeats the check and the call.
		if !errors.Is(err, outcome.ErrPostponed) || ctx.Err() != nil || c.mayCall() != nil {
			wasSent = deletions.WasSent(err)
			return true, err
		}
	}
}

// recordCleanup writes a DeleteVolume call into the operation's record before it is sent, so that the
// next process doesn't give the volume to a claim while the driver erases it. A failed write doesn't
// prevent the call. The caller must pass the result of the call to ended.
func (c *Controller) recordCleanup(ctx context.Context, claim types.UID, handle string) (ended func(wasSent bool, err error)) {
	now := time.Now()
	earlier := c.operations.SetCleanup(ctx, claim,
		operations.Cleanup{Handle: handle, SentAt: now, Until: c.deletions.HeldUntil(now)})

	return func(wasSent bool, err error) {
		switch {
		case wasSent && err == nil:
			c.operations.SetCleanup(ctx, claim, operations.Cleanup{})
		case !wasSent || !outcome.MayBeRunning(err): // Only an earlier call can still be running.
			c.operations.SetCleanup(ctx, claim, earlier)
		}
	}
}
