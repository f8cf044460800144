package sharing

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file keeps a claim from getting a volume that is being deleted, which can happen if a driver
// reuses directories or handles. The directory can be known from the CreateVolume request, but the
// handle is only known from a response. Once known, both are treated alike.

// overlapRetry is the longest wait of a claim whose call has overlapped a deletion. Its backoff may
// be much longer. The next call can't overlap a deletion, because the deleter now knows the handle.
const overlapRetry = time.Second

// MayCreate reports whether the claim's next CreateVolume call may be sent. It returns false while
// the driver may be deleting the claim's volume, and has the claim queued when that deletion may be
// over. Once MayCreate has returned true, the claim's state keeps the deleter from beginning to
// delete a volume that is known to have the same data.
func (c *Checker) MayCreate(ctx context.Context, claim *corev1.PersistentVolumeClaim, plan *provisioning.Plan) bool {
	requested := claimstate.RequestedVolume(plan)
	requested.Handle = c.states.VolumeOf(claim.UID).Handle

	readCtx, cancel := loop.UntilStop(ctx)
	defer cancel()
	deletingPV, err := c.watchDeletion(readCtx, plan, requested, time.Now())
	switch {
	case err == nil && deletingPV == "":
		return true
	case err == nil:
		klog.FromContext(ctx).V(2).Info("Waiting for the deletion of a volume with the same data",
			"PV", klog.KRef("", deletingPV))
		c.events.Record(claim, eventAwaitsDeletion(c.reader.Cache.PV(deletingPV)))
	case readCtx.Err() == nil: // The read has failed, and not because of a shutdown.
		klog.FromContext(ctx).Error(err, "Cannot read whether the volume is being deleted, trying again")
		c.events.Record(claim, provisioning.EventFailed(err))
	}
	return false
}

// CheckNotDeleted returns an error if the driver may be deleting the volume that it has just returned,
// or may have deleted it during the call. The request must then be repeated.
func (c *Checker) CheckNotDeleted(
	ctx context.Context, plan *provisioning.Plan, call *deletions.Creation, handle string,
) error {
	if handle == "" {
		return nil
	}
	// Publish the handle before looking for deletions, so that either the deleter sees this call,
	// or this call sees the deletion.
	c.states.SetHandle(plan.Claim.UID, handle)
	returned := provisioning.BackingVolume{Handle: handle, Claim: claimstate.NameOf(plan.Claim)}
	deletingPV, err := c.watchDeletion(ctx, plan, returned, call.Began())

	switch {
	case err != nil:
		err = fmt.Errorf("read whether volume %q is being deleted: %w", handle, err)
	case deletingPV != "", call.Overlaps(handle):
		// The driver may be deleting the volume now, or may have done so during the call.
		c.claimQueue.AddAfter(plan.Claim.UID, overlapRetry)
		err = fmt.Errorf(
			"the driver returned volume %q while it may have been deleting it, so the request is repeated afterwards", handle)
	case c.wasRemovedDuringCall(plan, handle) && c.nameMayCollide(plan):
		// Another process may have called DeleteVolume for that PersistentVolume.
		err = fmt.Errorf(
			"volume %q was deleted with another PersistentVolume during the call, so the request is repeated", handle)
	}
	// The outcome Background makes the operation repeat its request. If err is nil, so is the result.
	return outcome.With(outcome.Background, err)
}

// watchDeletion returns the name of a volume that has the same data as wanted and that the driver may
// be deleting, or "" if there is none. It also has the claim queued when that deletion may be over.
// callAt is when the CreateVolume call begins or began.
func (c *Checker) watchDeletion(
	ctx context.Context, plan *provisioning.Plan, wanted provisioning.BackingVolume, callAt time.Time,
) (_ string, err error) {
	var inherited []provisioning.BackingVolume
	if c.deletions.MayInheritStamp(callAt) && c.mayBeReused(plan, wanted) {
		inherited, err = c.inheritedDeletions(ctx, wanted, callAt)
		if err != nil {
			return "", err
		}
	}

	deletingPV, until := c.deletions.Await(plan.Claim.UID, wanted, inherited, c.claimQueue.Add)
	if deletingPV != "" {
		c.claimQueue.AddAfter(plan.Claim.UID, time.Until(until))
	}
	return deletingPV, nil
}

// inheritedDeletions returns the volumes with the directory or the handle of v for which an earlier
// process may have called DeleteVolume. Calls that are stamped on a PV go straight to the tracker,
// because the deleter may not have seen their PVs yet.
func (c *Checker) inheritedDeletions(ctx context.Context, v provisioning.BackingVolume, callAt time.Time) ([]provisioning.BackingVolume, error) {
	released, err := c.reader.CurrentReleasedSharing(ctx, v)
	for _, other := range released {
		if sentAt := deletions.SentAt(other.PV); !sentAt.IsZero() {
			c.deletions.Inherit(other.PV.UID, other, sentAt)
		}
	}
	if !c.deletions.MayInherit(callAt) {
		return nil, err
	}

	// A volume got no such call if its delete delay is still running, or if it has another provisioner.
	deletable := slices.DeleteFunc(released, func(other provisioning.BackingVolume) bool {
		hasSameData := other.Handle == v.Handle || other.Directory.Same(v.Directory)
		return !volume.ShouldDelete(other.PV) || other.Delayed || !c.reader.Settings.OursPV(other.PV) || !hasSameData
	})
	if err != nil || len(deletable) == 0 {
		return nil, err
	}

	allSharing, err := c.reader.CurrentSharing(ctx, v)
	// Only the last volume of a directory gets a DeleteVolume call. The others leave the directory
	// to that volume, so no claim needs to wait for them.
	return slices.DeleteFunc(deletable, func(candidate provisioning.BackingVolume) bool {
		return !deleteguard.IsLast(candidate, allSharing)
	}), err
}

// mayBeReused reports whether anything suggests that another PV has the data of v. It spares an
// ordinary claim the search for that PV, for which a new leader may have to list all PVs.
func (c *Checker) mayBeReused(plan *provisioning.Plan, v provisioning.BackingVolume) bool {
	if v.Directory.Known || v.Handle == "" {
		return v.Directory.Known // A known directory may be reused. Without a handle, nothing else can tell.
	}
	return len(c.reader.PVsByHandle(v.Handle)) > 0 || provisioning.MayBeOlder(plan.Request, v.Handle)
}

// eventAwaitsDeletion returns the event for a claim that waits for the deletion of pv. pv is nil if
// the provisioner is cleaning up a volume that has no PersistentVolume.
func eventAwaitsDeletion(pv *corev1.PersistentVolume) provisioning.Event {
	event := provisioning.Event{
		Type:    corev1.EventTypeNormal,
		Reason:  wellknown.EventWaitForDeletion,
		Message: "Waiting until the driver has deleted an earlier volume with the same directory or handle",
	}
	if pv != nil {
		event.Message += ". For details, an administrator can run: " + hint.Plugin(hint.ExplainPV+"%s", pv.Name)
	}
	return event
}
