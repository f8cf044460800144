package deleter

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// noteRelease remembers when a release was first seen, if the PersistentVolume does not tell, and whether it was before
// this process saw the object. old is nil for a new one.
func (c *Controller) noteRelease(old, now *corev1.PersistentVolume) {
	wasReleased := old != nil && volume.ShouldDelete(old)
	switch {
	case !volume.ShouldDelete(now):
		if wasReleased {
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
	c.states.update(now.UID, now.Name, func(s *state) {
		s.releaseSeen, s.foundReleased, s.standing = time.Now(), old == nil, inProgress
		s.leaving, s.backlogReported, s.announced, s.reportedWait = false, false, "", ""
	})
}

// wasReleasedSinceStart reports whether an update that shows the release of pv is no news from the time of an earlier
// leader. It is not enough that the cache has caught up by now: it does so with just such updates.
func (c *Controller) wasReleasedSinceStart(pv *corev1.PersistentVolume) bool {
	released := pv.Status.LastPhaseTransitionTime
	return c.caughtUpAtStart || (released != nil && released.After(c.startedAt))
}

// delayOf returns the delete delay of pv.
func (c *Controller) delayOf(pv *corev1.PersistentVolume) provisioning.DeletionDelay {
	class := c.cache.Class(storagehelpers.GetPersistentVolumeClass(pv))
	return c.settings.DeletionDelay(pv, class, cmp.Or(c.states.get(pv.UID).releaseSeen, time.Now()))
}

// releasedAt returns when pv was released or, if it does not tell, when this process saw that.
func (c *Controller) releasedAt(pv *corev1.PersistentVolume) time.Time {
	if at := pv.Status.LastPhaseTransitionTime; !at.IsZero() {
		return at.Time
	}
	return cmp.Or(c.states.get(pv.UID).releaseSeen, time.Now())
}

// protectDelayed gives a PersistentVolume that waits for its delete delay the finalizer, so that deleting it deletes the
// volume, and a copy of the delay, so that the wait outlasts its class and the flag. Only then the event promises a time.
func (c *Controller) protectDelayed(
	ctx context.Context, pv *corev1.PersistentVolume, delay provisioning.DeletionDelay,
) (next loop.Result) {
	hasFinalizer, hasCopy := slices.Contains(pv.Finalizers, wellknown.FinalizerPV), hasCopyOf(pv, delay)
	if !hasFinalizer || !hasCopy {
		var err error
		next, err = c.changeFinalizer(ctx, pv, volume.AddFinalizer, delay.Value)
		switch {
		case err == nil:
			hasFinalizer, hasCopy = true, true
		case !apierrors.IsForbidden(err) && !errors.Is(err, cluster.ErrNotGranted):
			return next
		}
	}
	if delay.Err != nil { // wait has warned
		return next
	}
	event := provisioning.EventDelayed(pv.Name, delay, hasFinalizer)
	if !hasCopy {
		event.Message += ". The volume is deleted earlier if the annotation or the flag is removed: " +
			"the delay cannot be recorded in the PersistentVolume without the right to patch it"
	}
	c.announceDelay(ctx, pv, delay, event)
	return next
}

// hasCopyOf reports whether the annotation of pv says the same as the delay, or cannot be made to.
func hasCopyOf(pv *corev1.PersistentVolume, delay provisioning.DeletionDelay) bool {
	value := pv.Annotations[wellknown.AnnDeleteDelay]
	duration, err := time.ParseDuration(value)
	sameDuration := err == nil && delay.Err == nil && duration == delay.Duration
	return sameDuration || value == delay.Value || delay.Value == ""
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
