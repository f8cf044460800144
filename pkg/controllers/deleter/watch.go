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

// This file has the informer event handlers, which fill the workqueues. In each of them, old is nil
// for a new object, and now is nil for a deleted one. A twin of a PersistentVolume (PV) is another one
// with the same handle or directory.

// onPV queues a PV of this driver that has to be deleted or changed, and the PVs that wait for it.
// With --node-deployment, it doesn't queue the deletions of other nodes.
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

	if c.reader.HandleOf(now) != "" {
		// Even a PV that another provisioner deletes may be the twin of one of ours.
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

// noteRelease updates the state of a PV that is newly released, or that is no longer to be deleted.
func (c *Controller) noteRelease(old, now *corev1.PersistentVolume) {
	wasReleased := old != nil && volume.ShouldDelete(old)
	switch {
	case !volume.ShouldDelete(now):
		if wasReleased { // It is claimed again or has Retain, so its twins can rely on it.
			c.states.update(now.UID, now.Name, func(s *state) { s.keptFor = nil })
		}
		// If a PVC recreates an erased volume, the provisioner must know that this PV won't delete it.
		if wasReleased && !c.deletions.HasErased(now.UID) {
			c.deletions.Forget(now.UID)
		}
		return
	case wasReleased && old.Spec.ClaimRef.UID == now.Spec.ClaimRef.UID:
		// This release has been seen before.
		return
	}

	// An earlier process can't be deleting a volume that was released only now. And without workers,
	// no volume is ever deleted.
	if isNew := old != nil && c.wasReleasedSinceStart(now); isNew || c.workers == 0 {
		c.deletions.Idle(now.UID)
	}
	c.protector.OnRelease(old, now)
	c.states.update(now.UID, now.Name, func(s *state) {
		s.release = release{seen: true}
		s.standing = inProgress
	})
}

// wasReleasedSinceStart reports whether pv, whose release came as an update, was released after Run
// began. A new leader's cache may be behind and get older releases as updates, so then the time decides.
func (c *Controller) wasReleasedSinceStart(pv *corev1.PersistentVolume) bool {
	released := pv.Status.LastPhaseTransitionTime
	return c.caughtUpAtStart || (released != nil && released.After(c.startedAt))
}

// onRetained handles a PV that has got the reclaim policy Retain. It queues the released twins at
// once, because pv might be gone by the end of their delay or backoff.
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

// onClass passes a changed delete delay of a class on to its PVs, and queues the released ones.
func (c *Controller) onClass(old, now *storagev1.StorageClass) {
	name := cmp.Or(old, now).Name
	if now == nil {
		c.metrics.labels.ForgetClass(name)
	}

	oldDelay, hadDelay := delay.OfClass(old)
	newDelay, hasDelay := delay.OfClass(now)
	if oldDelay == newDelay && hadDelay == hasDelay {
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

// onClaim queues a released PV when a PVC that names it in volumeName is created or deleted.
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

// queueWithTwins queues pv, and the twins that wait for it.
func (c *Controller) queueWithTwins(pv *corev1.PersistentVolume) {
	c.queueWaitingFor(pv.UID)
	c.queue.Add(pv.Name)
}

// queueWaitingFor queues the PVs that wait for the twin, or the PVC's provisioning, with that UID.
func (c *Controller) queueWaitingFor(object types.UID) {
	c.queueAll(c.states.takeWaiting(wakeUps{awaited: object}))
}

func (c *Controller) queueAll(pvNames []string) {
	for _, name := range pvNames {
		c.queue.Add(name)
	}
}
