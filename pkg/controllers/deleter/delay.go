package deleter

import (
	"cmp"
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// noteRelease remembers when a release was first seen, if the PersistentVolume does not tell, and whether it was before
// this process saw the object. old is nil for a new one.
func (c *Controller) noteRelease(old, now *corev1.PersistentVolume) {
	if !volume.ShouldDelete(now) || old != nil && volume.ShouldDelete(old) && old.Spec.ClaimRef.UID == now.Spec.ClaimRef.UID {
		return
	}
	c.states.update(now.UID, now.Name, func(s *state) {
		s.releaseSeen, s.foundReleased, s.standing = time.Now(), old == nil, inProgress
	})
}

// delayOf returns the delete delay of pv.
func (c *Controller) delayOf(pv *corev1.PersistentVolume) provisioning.DeletionDelay {
	class := c.cache.Class(storagehelpers.GetPersistentVolumeClass(pv))
	return c.settings.DeletionDelay(pv, class, cmp.Or(c.states.get(pv.UID).releaseSeen, time.Now()))
}

// awaitDelay reports whether the deletion waits for the delete delay of pv, or for that of a PersistentVolume with its
// data, and the result for the key if so. It reads only caches.
func (c *Controller) awaitDelay(ctx context.Context, pv *corev1.PersistentVolume) (next loop.Result, waits bool) {
	s := c.states.update(pv.UID, pv.Name, func(s *state) { // first: the class may change while it is read
		s.class, s.hasTimer, s.backingOff = storagehelpers.GetPersistentVolumeClass(pv), false, false
	})
	if s.volume != volumeExists || c.reader.OnOtherNode(pv) {
		return loop.Done(), false
	}
	doomed := c.reader.VolumeOf(pv)
	delay, shared := c.delayOf(pv), provisioning.CheckUnused(doomed, c.withDelays(c.reader.Sharing(doomed)))
	_, retained := errors.AsType[*provisioning.RetainedError](shared)
	switch {
	case retained: // The volume stays. After the delay, the PersistentVolume that says so might be gone.
	case delay.Err != nil:
		c.setStanding(pv, failing)
		c.reportWait(ctx, pv, provisioning.EventDelayed(pv.Name, delay, false))
		c.finalizerQueue.Add(pv.Name)
		return loop.Done(), true
	case delay.Holds(time.Now()):
		c.states.update(pv.UID, pv.Name, func(s *state) { s.standing, s.hasTimer = delayed, true })
		c.finalizerQueue.Add(pv.Name)
		return loop.RequeueAfter(time.Until(delay.Until)), true
	case errors.Is(shared, provisioning.ErrDelayed):
		c.setStanding(pv, delayed)
		c.reportWait(ctx, pv, provisioning.EventDeletionWaits(shared))
		return loop.Done(), true // the end of the other one queues it
	}
	if s.standing == delayed {
		c.setStanding(pv, inProgress)
	}
	return loop.Done(), false
}

// withDelays sets Delayed with what this process knows of the times of releases.
func (c *Controller) withDelays(volumes []provisioning.Volume) []provisioning.Volume {
	for i, v := range volumes {
		volumes[i].Delayed = v.Delayed && c.delayOf(v.PV).Holds(time.Now())
	}
	return volumes
}

// onClass queues the released PersistentVolumes whose delay the class has changed.
func (c *Controller) onClass(old, now *storagev1.StorageClass) {
	name := cmp.Or(old, now).Name
	if now == nil {
		c.metrics.labels.ForgetClass(name)
	}
	if old != nil && now != nil {
		was, had := old.Annotations[wellknown.AnnDeleteDelay]
		if is, has := now.Annotations[wellknown.AnnDeleteDelay]; was == is && had == has {
			return
		}
	}
	for _, pv := range c.states.where(func(s state) bool { return s.class == name && !s.backingOff }) {
		c.queue.Add(pv)
	}
}
