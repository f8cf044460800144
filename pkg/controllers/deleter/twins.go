package deleter

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file removes a released PersistentVolume (PV) without calling DeleteVolume, because a twin has
// its data. A twin is another volume with the same handle or directory, or one inside the volume. A whole
// export is kept in the same way, without a twin.

// leaveToTwin removes the PV if the live objects confirm the cached verdict that a twin has its data.
func (c *Controller) leaveToTwin(ctx context.Context, prepared *preparedAttempt) loop.Result {
	// Two twins must never leave the data to each other. So a worker first records that its PV is
	// leaving, and only then lets the guards look at the twins' states. At least one of two workers
	// then sees the other. The record is undone below if the PV wasn't removed.
	pv := prepared.pv
	c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeLeftToTwin })
	defer c.states.update(pv.UID, pv.Name, func(s *state) {
		if s.object != finalizerRemoved {
			s.volume = volumeExists
		}
	})

	return c.actWithoutDeleting(ctx, prepared, c.judgeLive(prepared.objects))
}

// keepForTwin removes a PV whose data a twin has and won't delete. Only the first attempt reports that.
func (c *Controller) keepForTwin(ctx context.Context, pv *corev1.PersistentVolume, judged judgement) loop.Result {
	var isRepeat bool
	c.states.update(pv.UID, pv.Name, func(s *state) {
		isRepeat = s.kept != nil
		s.kept = new(judged.Verdict)
	})
	if isRepeat {
		return c.removeWithoutVolume(ctx, pv, judged)
	}

	if judged.Warns { // No PersistentVolume will delete this volume, so it may leak.
		c.provisioner.ReportPV(ctx, pv, provisioning.ReportShared, eventLeftBehind(judged))
	} else {
		c.events.Record(pv, eventKept(judged))
	}
	klog.FromContext(ctx).Info("Removing the PersistentVolume without its volume", "reason", judged.Cause.Error())
	return c.removeWithoutVolume(ctx, pv, judged)
}

// handOverToTwin removes a PV whose data a twin will delete. After a failure, the next attempt
// decides anew.
func (c *Controller) handOverToTwin(ctx context.Context, pv *corev1.PersistentVolume, judged judgement) loop.Result {
	next := c.removeWithoutVolume(ctx, pv, judged)
	if c.states.get(pv.UID).object == finalizerRemoved || c.reader.CachedPV(pv) == nil {
		c.events.Record(pv, eventKept(judged))
		klog.FromContext(ctx).Info("Removed the PersistentVolume without its volume", "reason", judged.Cause.Error())
	}
	return next
}

// removeWithoutVolume removes the PV and leaves its volume alone. It deletes only the version of the
// PV that was judged, because the PV may have been given to a PVC since. A PV that is already
// Terminating loses its finalizer in any version.
func (c *Controller) removeWithoutVolume(ctx context.Context, pv *corev1.PersistentVolume, judged judgement) loop.Result {
	ctx, cancel := loop.UntilAfterStop(ctx, removalGrace)
	defer cancel()

	c.deletions.Idle(pv.UID) // This tells the provisioner that no DeleteVolume call is coming.
	if err := c.removePV(ctx, pv, judged.facts.Volume.PV.ResourceVersion); err != nil {
		return c.handleVolumeError(ctx, pv,
			fmt.Errorf("the volume is kept, and the PersistentVolume cannot be removed yet: %w", err))
	}

	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = finalizerRemoved })
	c.unprotected.markHandled(pv.UID)
	return loop.Done()
}

func eventKept(judged judgement) provisioning.Event {
	noun := "volume"
	if judged.facts.Volume.Directory.Erases(judged.Twin.Directory) {
		noun = "directory"
	}
	return provisioning.Event{Type: corev1.EventTypeNormal, Reason: wellknown.EventVolumeKept, Message: fmt.Sprintf(
		"The PersistentVolume is removed and its %s is kept: %v", noun, judged.Cause)}
}

func eventLeftBehind(judged judgement) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: wellknown.EventVolumeKept, Message: fmt.Sprintf(
		"The PersistentVolume is removed and volume %q is kept: %v. It stays in the storage system, "+
			"and may be deleted there only when no PersistentVolume leads into it and nobody needs its files",
		judged.facts.Volume.Handle, judged.Cause)}
}
