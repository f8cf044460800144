package deleter

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// This file has the informer event handlers, which fill the workqueues. In each handler, the old
// object is nil after an add, and the new one is nil after a delete. A twin of a PersistentVolume
// (PV) is another PV with the same handle or directory, or one inside its volume.

// onPV queues a PV of this driver that has to be deleted or changed, and the PVs that wait for it.
// With --node-deployment, it doesn't queue the deletions of other nodes.
func (c *Controller) onPV(oldPV, newPV *corev1.PersistentVolume) {
	c.followUnprotected(oldPV, newPV)
	wasRetained := oldPV != nil && deleteguard.Retains(oldPV)
	if newPV != nil && deleteguard.Retains(newPV) && !wasRetained {
		c.onRetained(newPV)
	}

	isResync := oldPV == newPV
	if !isResync {
		c.notifyWorker(cmp.Or(newPV, oldPV).UID)
		c.queueWaitingFor(cmp.Or(newPV, oldPV).UID)
	}
	if newPV == nil {
		c.endStampIfDeleted(oldPV)
		c.forget(oldPV)
		c.holders.Forget(c.reader.VolumeOf(oldPV))
		return
	}

	if c.reader.HandleOf(newPV) != "" {
		// Even a PV that another provisioner deletes may be the twin of one of ours.
		c.noteRelease(oldPV, newPV)
		c.inheritStamp(newPV)
	}

	if !c.settings.OursPV(newPV) {
		return
	}
	c.protector.OnPV(oldPV, newPV)
	if !volume.ShouldDelete(newPV) || isOnlyStamped(oldPV, newPV) {
		return
	}

	// A resync doesn't queue a PV that is backing off or delayed, because its next attempt is scheduled.
	pvState := c.states.get(newPV.UID)
	hasNextAttempt := isResync && (pvState.backingOff || pvState.gaugeStatus == delayed)
	if !hasNextAttempt && !c.reader.OnOtherNode(newPV) {
		c.queue.Add(newPV.Name)
	}
}

// noteRelease updates the state of a PV that is newly released, or that is no longer to be deleted.
func (c *Controller) noteRelease(oldPV, newPV *corev1.PersistentVolume) {
	wasReleased := oldPV != nil && volume.ShouldDelete(oldPV)
	switch {
	case !volume.ShouldDelete(newPV):
		if wasReleased { // It is claimed again or has Retain, so its twins can rely on it.
			c.states.update(newPV.UID, newPV.Name, func(s *state) { s.kept = nil })
		}
		// The tracker forgets the PV, unless its volume is already erased. A PVC may recreate an
		// erased volume, and the provisioner must then know that this PV won't delete it.
		if wasReleased && !c.deletions.HasErased(newPV.UID) {
			c.deletions.Forget(newPV.UID)
		}
		return
	case wasReleased && oldPV.Spec.ClaimRef.UID == newPV.Spec.ClaimRef.UID:
		// This release has been seen before.
		return
	}

	// Idle records that no new PVC needs to wait for a deletion by an earlier process. That is true
	// if the volume was released after this process began, or if deletion is disabled (no workers).
	if isRecent := oldPV != nil && c.wasReleasedSinceStart(newPV); isRecent || c.workers == 0 {
		c.deletions.Idle(newPV.UID)
	}
	c.protector.OnRelease(oldPV, newPV, c.isIntact(oldPV, newPV))
	c.states.update(newPV.UID, newPV.Name, func(s *state) {
		s.releaseState = releaseState{seenAt: time.Now()}
		s.gaugeStatus = inProgress
	})
}

// wasReleasedSinceStart reports whether pv was released after Run began. The release must have come
// as an update. If the cache was behind at the start, as a new leader's may be, older releases come
// as updates too. The timestamp in the PV's status then decides.
func (c *Controller) wasReleasedSinceStart(pv *corev1.PersistentVolume) bool {
	released := pv.Status.LastPhaseTransitionTime
	return c.caughtUpAtStart || (released != nil && released.After(c.startedAt))
}

// onRetained handles a PV whose reclaim policy has become Retain. It queues the released twins at
// once, because pv might be gone by the end of their delay or backoff.
func (c *Controller) onRetained(pv *corev1.PersistentVolume) {
	v := c.reader.VolumeOf(pv)
	c.holders.Reconsider(v)
	c.queueAll(c.states.takeWaiting(wakeUps{handle: v.Handle, path: v.Directory.Path}))
}

// watchClasses reviews the delete delays of all existing StorageClasses in one pass over the PVs. It
// then registers the handler for later changes.
func (c *Controller) watchClasses(ctx context.Context) error {
	// A panic must not stop all deletions. reviewed then stays nil, and each class is reviewed
	// separately.
	var reviewed map[string]*storagev1.StorageClass
	loop.GuardFunc(ctx, "volumes", func() { reviewed = c.protector.ReviewClasses() })

	_, err := c.informers.OnClass(func(oldClass, newClass *storagev1.StorageClass) {
		if oldClass == nil && reviewed[newClass.Name] != nil && reviewed[newClass.Name].UID == newClass.UID {
			// The informer also adds the classes that were just reviewed. Only a change since then counts.
			oldClass = reviewed[newClass.Name]
			delete(reviewed, newClass.Name)
		}
		c.onClass(oldClass, newClass)
	})
	return err
}

// onClass passes a changed delete delay of a class on to its PVs, and queues the released ones.
func (c *Controller) onClass(oldClass, newClass *storagev1.StorageClass) {
	name := cmp.Or(oldClass, newClass).Name
	if newClass == nil {
		c.metrics.labels.ForgetClass(name)
	}

	oldDelay, hadDelay := delay.OfClass(oldClass)
	newDelay, hasDelay := delay.OfClass(newClass)
	if oldDelay == newDelay && hadDelay == hasDelay {
		return
	}

	if newClass != nil {
		c.protector.OnClass(newClass)
	}
	for _, pvName := range c.states.where(func(s state) bool { return !s.backingOff }) {
		pv := c.cache.PV(pvName)
		isOfClass := pv != nil && storagehelpers.GetPersistentVolumeClass(pv) == name
		if isOfClass && volume.ShouldDelete(pv) && c.settings.OursPV(pv) {
			c.queue.Add(pvName)
		}
	}
}

// onClaim queues a released PV that waits for its own PVC to leave the cache. It also queues one when
// another PVC that names it in volumeName is created or deleted.
func (c *Controller) onClaim(oldClaim, newClaim *corev1.PersistentVolumeClaim) {
	if newClaim == nil {
		c.queueWaitingFor(oldClaim.UID)
	}

	claim := cmp.Or(newClaim, oldClaim)
	if isUpdate := oldClaim != nil && newClaim != nil; isUpdate || claim.Spec.VolumeName == "" {
		return
	}
	if pv := c.cache.PV(claim.Spec.VolumeName); pv != nil && volume.ShouldDelete(pv) && pv.Spec.ClaimRef.UID != claim.UID {
		c.queueWithTwins(pv)
	}
}

// onAttachment queues the PersistentVolume of a deleted VolumeAttachment, if it is released.
func (c *Controller) onAttachment(oldAttachment, newAttachment *storagev1.VolumeAttachment) {
	if newAttachment != nil || oldAttachment.Spec.Source.PersistentVolumeName == nil {
		return
	}
	if pv := c.cache.PV(*oldAttachment.Spec.Source.PersistentVolumeName); pv != nil && volume.ShouldDelete(pv) {
		c.queueWithTwins(pv)
	}
}

// queueWithTwins queues pv, and the twins that wait for it.
func (c *Controller) queueWithTwins(pv *corev1.PersistentVolume) {
	c.queueWaitingFor(pv.UID)
	c.queue.Add(pv.Name)
}

// queueWaitingFor queues the PVs that wait for an object, which is a twin or a PVC being provisioned.
func (c *Controller) queueWaitingFor(object types.UID) {
	c.queueAll(c.states.takeWaiting(wakeUps{awaited: object}))
}

func (c *Controller) queueAll(pvNames []string) {
	for _, name := range pvNames {
		c.queue.Add(name)
	}
}
