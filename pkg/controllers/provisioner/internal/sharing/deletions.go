package sharing

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file keeps a claim from getting a volume that is being deleted, which can happen if a driver
// reuses directories or handles. The directory can be known from the CreateVolume request, but the
// handle is only known from a response. Once known, both are treated alike.

// overlapRetry is the longest wait of a claim whose call has overlapped a deletion. Its backoff may be
// much longer, and the next call can't overlap a deletion, because the deleter now knows the handle.
const overlapRetry = time.Second

// MayCreate reports whether the claim's next CreateVolume call may be sent. The call must wait
// while the driver may be deleting its volume, and the claim is queued when that may be over. From
// this point on, the state of the claim keeps the deleter from beginning such a deletion.
func (c *Checker) MayCreate(ctx context.Context, claim *corev1.PersistentVolumeClaim, plan *provisioning.Plan) bool {
	requested := claimstate.RequestedVolume(plan)
	requested.Handle = c.states.VolumeOf(claim.UID).Handle

	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	doomed, err := c.awaitDeletion(reading, plan, requested, c.deletions.MayInherit())
	switch {
	case err == nil && doomed == "":
		return true
	case err == nil:
		klog.FromContext(ctx).V(2).Info("Waiting for the deletion of a volume with the same data",
			"PV", klog.KRef("", doomed))
		c.events.Record(claim, eventAwaitsDeletion(c.reader.Cache.PV(doomed)))
	case reading.Err() == nil:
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
	doomed, err := c.awaitDeletion(ctx, plan, provisioning.Volume{Handle: handle}, call.MayInherit())

	switch {
	case err != nil:
		err = fmt.Errorf("read whether volume %q is being deleted: %w", handle, err)
	case doomed != "", call.Overlaps(handle):
		c.claims.AddAfter(plan.Claim.UID, overlapRetry)
		err = fmt.Errorf(
			"the driver returned volume %q while it may have been deleting it, so the request is repeated afterwards", handle)
	case c.wasRemovedDuringCall(plan, handle) && c.nameMayCollide(plan):
		// Another process may have called DeleteVolume for that PersistentVolume.
		err = fmt.Errorf(
			"volume %q was deleted with another PersistentVolume during the call, so the request is repeated", handle)
	}
	return outcome.With(outcome.Background, err)
}

// awaitDeletion returns the name of a volume that has the data of v and that the driver may be
// deleting, or "". It doesn't block, but has the claim queued when that deletion may be over.
// mayInherit means that the driver may still be working on a call of an earlier process.
func (c *Checker) awaitDeletion(
	ctx context.Context, plan *provisioning.Plan, v provisioning.Volume, mayInherit bool,
) (_ string, err error) {
	var inherited []provisioning.Volume
	if mayInherit && c.mayBeReused(plan, v) {
		inherited, err = c.inheritedDeletions(ctx, v)
		if err != nil {
			return "", err
		}
	}

	doomed, until := c.deletions.Await(plan.Claim.UID, v, inherited, c.claims.Add)
	if doomed != "" {
		c.claims.AddAfter(plan.Claim.UID, time.Until(until))
	}
	return doomed, nil
}

// inheritedDeletions returns the volumes with the directory or the handle of v for which an earlier
// process may have called DeleteVolume.
func (c *Checker) inheritedDeletions(ctx context.Context, v provisioning.Volume) ([]provisioning.Volume, error) {
	released, err := c.reader.CurrentReleasedSharing(ctx, v)
	deletable := slices.DeleteFunc(released, func(other provisioning.Volume) bool {
		hasSameData := other.Handle == v.Handle || other.Directory.Same(v.Directory)
		return other.Delayed || !c.reader.Settings.OursPV(other.PV) || !hasSameData
	})
	if err != nil || len(deletable) == 0 {
		return nil, err
	}

	sharing, err := c.reader.CurrentSharing(ctx, v)
	// Only the last volume of a directory gets a DeleteVolume call. The others leave the directory
	// to that volume, so no claim needs to wait for them.
	return slices.DeleteFunc(deletable, func(doomed provisioning.Volume) bool {
		return !guard.IsLast(doomed, sharing)
	}), err
}

// mayBeReused reports whether anything suggests that another PV has the data of v. In a new leader,
// finding that one can require listing all PVs, which an ordinary claim must not wait for.
func (c *Checker) mayBeReused(plan *provisioning.Plan, v provisioning.Volume) bool {
	if v.Directory.Known || v.Handle == "" {
		return v.Directory.Known
	}
	return len(c.reader.PVsByHandle(v.Handle)) > 0 || provisioning.MayBeOlder(plan.Request, v.Handle)
}

// eventAwaitsDeletion returns the event for a claim that waits for the deletion of doomed. doomed
// is nil if the provisioner is cleaning up a volume that has no PersistentVolume.
func eventAwaitsDeletion(doomed *corev1.PersistentVolume) provisioning.Event {
	event := provisioning.Event{
		Type:    corev1.EventTypeNormal,
		Reason:  "WaitForDeletion",
		Message: "Waiting until the driver has deleted an earlier volume with the same directory or handle",
	}
	if doomed != nil {
		event.Message += ". For details, an administrator can run: " + hint.Plugin("explain pv/%s", doomed.Name)
	}
	return event
}
