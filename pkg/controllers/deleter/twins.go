package deleter

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file removes a released PersistentVolume (PV) without calling DeleteVolume, because a twin has
// its data. A twin is another volume with the same handle or directory.

// leaveToTwin removes a PV whose data a twin has according to the caches, if the live objects agree.
func (c *Controller) leaveToTwin(ctx context.Context, in *intent) loop.Result {
	// The state tells the other workers that this PV is leaving before the guards look at their
	// states. So of two twins, at least one sees the other, and they never leave the data to each other.
	pv := in.pv
	c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeLeft })
	defer c.states.update(pv.UID, pv.Name, func(s *state) {
		if s.object != finalizerRemoved {
			s.volume = volumeExists
		}
	})

	return c.spareVolume(ctx, in, c.judgeLive(in.objects))
}

// keep removes a PV whose data a twin has and won't delete. A retry doesn't repeat the event about that.
func (c *Controller) keep(ctx context.Context, pv *corev1.PersistentVolume, j judgement) loop.Result {
	var isRepeat bool
	c.states.update(pv.UID, pv.Name, func(s *state) {
		isRepeat = s.keptFor != nil
		s.keptFor = j.Twin
	})
	if isRepeat {
		return c.removeWithoutVolume(ctx, pv, j)
	}

	if j.Warns { // No PersistentVolume will delete this volume, so it may leak.
		c.provisioner.ReportPV(ctx, pv, provisioning.ReportShared, eventLeftBehind(j))
	} else {
		c.events.Record(pv, eventKept(j))
	}
	klog.FromContext(ctx).Info("Removing the PersistentVolume without its volume", "reason", j.Cause.Error())
	return c.removeWithoutVolume(ctx, pv, j)
}

// handOver removes a PV whose data a twin deletes later. If that fails, the next attempt decides again.
func (c *Controller) handOver(ctx context.Context, pv *corev1.PersistentVolume, j judgement) loop.Result {
	next := c.removeWithoutVolume(ctx, pv, j)
	if c.states.get(pv.UID).object == finalizerRemoved || c.reader.CachedPV(pv) == nil {
		c.events.Record(pv, eventKept(j))
		klog.FromContext(ctx).Info("Removed the PersistentVolume without its volume", "reason", j.Cause.Error())
	}
	return next
}

// removeWithoutVolume deletes the PV only in the version that was judged, because it may have been
// given to a PVC since. A PV that is already Terminating loses its finalizer in any version.
func (c *Controller) removeWithoutVolume(ctx context.Context, pv *corev1.PersistentVolume, j judgement) loop.Result {
	ctx, cancel := loop.UntilStop(ctx, removalGrace)
	defer cancel()
	c.deletions.Idle(pv.UID)
	if err := c.removePV(ctx, pv, j.facts.Volume.PV.ResourceVersion); err != nil {
		return c.handleVolumeError(ctx, pv,
			fmt.Errorf("the volume is kept, and the PersistentVolume cannot be removed yet: %w", err))
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = finalizerRemoved })
	c.unprotected.settle(pv.UID)
	return loop.Done()
}

func eventKept(j judgement) provisioning.Event {
	kept := "volume"
	if j.facts.Volume.Directory.Erases(j.Twin.Directory) {
		kept = "directory"
	}
	return provisioning.Event{Type: corev1.EventTypeNormal, Reason: "VolumeKept", Message: fmt.Sprintf(
		"The PersistentVolume is removed and its %s is kept: %v", kept, j.Cause)}
}

func eventLeftBehind(j judgement) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: "VolumeKept", Message: fmt.Sprintf(
		"The PersistentVolume is removed and volume %q is kept: %v. It stays in the storage system, even when nobody uses its directory anymore",
		j.facts.Volume.Handle, j.Cause)}
}
