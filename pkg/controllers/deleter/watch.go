package deleter

import (
	"cmp"
	"context"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file has the event handlers, which fill the queues.

// onPV queues a PersistentVolume of this driver that has to be deleted or changed, and those that wait for it. In node
// deployment it skips volumes of other nodes.
func (c *Controller) onPV(old, now *corev1.PersistentVolume) {
	c.followUnprotected(old, now)
	retainedBefore := old != nil && guard.Retains(old)
	if now != nil && guard.Retains(now) && !retainedBefore {
		c.onRetained(now)
	}
	isResync := old == now
	if !isResync {
		c.notifyWorker(cmp.Or(now, old).UID)
		c.queueWaitingFor(cmp.Or(now, old).UID)
	}
	if now == nil {
		c.forget(old)
		c.holders.Forget(c.reader.VolumeOf(old))
		return
	}
	if c.reader.HandleOf(now) != "" { // Also if another provisioner deletes it, it may be the twin of one of ours.
		c.noteRelease(old, now)
	}
	if !c.settings.OursPV(now) {
		return
	}
	c.protector.OnPV(old, now)
	if !volume.ShouldDelete(now) {
		return
	}
	s := c.states.get(now.UID)
	hasNextAttempt := isResync && (s.backingOff || s.standing == delayed)
	if !hasNextAttempt && !c.reader.OnOtherNode(now) {
		c.queue.Add(now.Name)
	}
}

// noteRelease starts the state of a PersistentVolume that is newly released. old is nil if this process has not seen
// the object before.
func (c *Controller) noteRelease(old, now *corev1.PersistentVolume) {
	wasReleased := old != nil && volume.ShouldDelete(old)
	switch {
	case !volume.ShouldDelete(now):
		if wasReleased { // It has a claim again, or Retain, so its twins can count on it.
			c.states.update(now.UID, now.Name, func(s *state) { s.keptFor = nil })
		}
		// If a claim creates an erased volume again, the provisioner must still know that this PV won't delete it.
		if wasReleased && !c.deletions.HasErased(now.UID) {
			c.deletions.Forget(now.UID)
		}
		return
	case wasReleased && old.Spec.ClaimRef.UID == now.Spec.ClaimRef.UID:
		return
	}
	// An earlier process cannot be deleting a volume that is released only now. Without workers, none is ever deleted.
	if isNew := old != nil && c.wasReleasedSinceStart(now); isNew || c.workers == 0 {
		c.deletions.Idle(now.UID)
	}
	c.protector.OnRelease(old, now)
	c.states.update(now.UID, now.Name, func(s *state) {
		s.release = release{seen: true}
		s.standing = inProgress
	})
}

// wasReleasedSinceStart reports whether the release that an update of pv shows has happened while this process was at
// work. The cache of a new leader may be behind. It then gets older releases as updates too, so their time must tell.
func (c *Controller) wasReleasedSinceStart(pv *corev1.PersistentVolume) bool {
	released := pv.Status.LastPhaseTransitionTime
	return c.caughtUpAtStart || (released != nil && released.After(c.startedAt))
}

// onRetained queues the released twins of pv at once: at the end of their delay or backoff, pv might be gone already.
func (c *Controller) onRetained(pv *corev1.PersistentVolume) {
	v := c.reader.VolumeOf(pv)
	c.holders.Reconsider(v)
	c.queueAll(c.states.takeWaiting(wakeUps{handle: v.Handle, path: v.Directory.Path}))
}

// watchClasses handles the existing classes together, and each later change by itself.
func (c *Controller) watchClasses(ctx context.Context) error {
	// A panic must not stop all deletions. After one, the handler reviews each class by itself.
	var reviewed map[string]*storagev1.StorageClass
	loop.GuardFunc(ctx, "volumes", func() { reviewed = c.protector.ReviewClasses() })

	_, err := c.informers.OnClass(func(old, now *storagev1.StorageClass) {
		if old == nil && reviewed[now.Name] != nil && reviewed[now.Name].UID == now.UID {
			old = reviewed[now.Name] // Only a change since that review counts.
			delete(reviewed, now.Name)
		}
		c.onClass(old, now)
	})
	return err
}

// onClass gives the PersistentVolumes of a class its delete delay, and queues the released ones if that has changed.
func (c *Controller) onClass(old, now *storagev1.StorageClass) {
	name := cmp.Or(old, now).Name
	if now == nil {
		c.metrics.labels.ForgetClass(name)
	}
	was, had := delay.OfClass(old)
	is, has := delay.OfClass(now)
	if was == is && had == has {
		return
	}
	if now != nil {
		c.protector.OnClass(now)
	}
	for _, pvName := range c.states.where(func(s state) bool { return !s.backingOff }) {
		pv := c.cache.PV(pvName)
		isOfClass := pv != nil && storagehelpers.GetPersistentVolumeClass(pv) == name
		if isOfClass && volume.ShouldDelete(pv) && c.settings.OursPV(pv) {
			c.queue.Add(pvName)
		}
	}
}

// onClaim queues a released PersistentVolume when a claim that asks for it by name comes or goes.
func (c *Controller) onClaim(old, now *corev1.PersistentVolumeClaim) {
	claim := cmp.Or(now, old)
	if isUpdate := old != nil && now != nil; isUpdate || claim.Spec.VolumeName == "" {
		return
	}
	if pv := c.cache.PV(claim.Spec.VolumeName); pv != nil && volume.ShouldDelete(pv) && pv.Spec.ClaimRef.UID != claim.UID {
		c.queueWithTwins(pv)
	}
}

// onAttachment queues the PersistentVolume of a deleted VolumeAttachment, if it is released.
func (c *Controller) onAttachment(old, now *storagev1.VolumeAttachment) {
	if now != nil || old.Spec.Source.PersistentVolumeName == nil {
		return
	}
	if pv := c.cache.PV(*old.Spec.Source.PersistentVolumeName); pv != nil && volume.ShouldDelete(pv) {
		c.queueWithTwins(pv)
	}
}

// queueWithTwins queues pv, and the volumes that wait because it is held.
func (c *Controller) queueWithTwins(pv *corev1.PersistentVolume) {
	c.queueWaitingFor(pv.UID)
	c.queue.Add(pv.Name)
}

// queueWaitingFor queues the PersistentVolumes that wait for a twin, or for the operation of a claim, with that UID.
func (c *Controller) queueWaitingFor(object types.UID) {
	c.queueAll(c.states.takeWaiting(wakeUps{awaited: object}))
}

func (c *Controller) queueAll(pvNames []string) {
	for _, name := range pvNames {
		c.queue.Add(name)
	}
}
