package deleter

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file removes PersistentVolumes without DeleteVolume, because another one has their data.

// keep removes a PersistentVolume whose data another one retains. That decision is final: the other one may be gone
// before the removal succeeds.
func (c *Controller) keep(ctx context.Context, pv *corev1.PersistentVolume, v guard.Verdict) loop.Result {
	c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeKept })
	switch retained, _ := errors.AsType[*provisioning.RetainedError](v.Cause); {
	case retained == nil:
		c.events.Record(pv, eventDirectoryKept(v.Cause))
	case retained.SamePlace(): // the directory is only guessed, so the volume may be one of its own that now leaks
		c.operations.ReportPV(ctx, pv, provisioning.ReportShared, provisioning.EventSharedPlace(retained))
	default:
		c.events.Record(pv, provisioning.EventRetained(retained))
	}
	klog.FromContext(ctx).Info("Removing the PersistentVolume without its volume", "reason", v.Cause.Error())
	return c.removeWithoutVolume(ctx, pv)
}

// removeAgain repeats a removal that keep has begun, unless a claim has taken the volume since.
func (c *Controller) removeAgain(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	live, claim, err := c.readReleased(reading, pv)
	if err != nil {
		return c.handleVolumeError(ctx, pv, err)
	}
	if v := guard.Judge(guard.Facts{Settings: c.settings, Volume: c.reader.VolumeOf(live), Claim: claim}); v.Waits() {
		return c.wait(ctx, pv, v)
	}
	return c.removeWithoutVolume(ctx, pv)
}

// handOver removes a PersistentVolume whose directory another one deletes later.
//
// Two workers must not leave a directory to each other, or nobody would delete it. So each first says that it leaves,
// and then looks whether the other one stays.
func (c *Controller) handOver(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	c.states.update(pv.UID, pv.Name, func(s *state) { s.leaving = true })
	v := guard.Judge(c.cachedFacts(pv))
	// The state of the holder is dropped when it has left the cache, so it was complete only if the cache still has it.
	if v.Action != guard.HandOver || !c.isCurrent(v.Holder) {
		c.states.update(pv.UID, pv.Name, func(s *state) { s.leaving = false })
		return c.retry(pv)
	}
	next := c.removeWithoutVolume(ctx, pv)
	if c.states.get(pv.UID).object == finalizerRemoved || c.reader.CachedPV(pv) == nil {
		c.events.Record(pv, eventDirectoryKept(v.Cause))
		klog.FromContext(ctx).Info("Removed the PersistentVolume without its volume", "reason", v.Cause.Error())
	}
	return next
}

// isCurrent reports whether the cache still has this version of pv.
func (c *Controller) isCurrent(pv *corev1.PersistentVolume) bool {
	cached := c.reader.CachedPV(pv)
	return cached != nil && cached.ResourceVersion == pv.ResourceVersion
}

func (c *Controller) removeWithoutVolume(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	ctx, cancel := loop.UntilStop(ctx, removalGrace)
	defer cancel()
	c.deletions.Idle(pv.UID)
	if err := c.removePV(ctx, pv, c.states.get(pv.UID)); err != nil {
		return c.handleVolumeError(ctx, pv,
			fmt.Errorf("the volume is kept, and the PersistentVolume cannot be removed yet: %w", err))
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = finalizerRemoved })
	return loop.Done()
}

func eventDirectoryKept(cause error) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeNormal, Reason: "VolumeKept", Message: fmt.Sprintf(
		"The PersistentVolume is removed and its directory is kept: %v", cause)}
}
