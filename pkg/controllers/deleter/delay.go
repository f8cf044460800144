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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// delayOf returns the delete delay of pv, which has that class.
func (c *Controller) delayOf(pv *corev1.PersistentVolume, class *storagev1.StorageClass) provisioning.DeletionDelay {
	return c.settings.DeletionDelay(c.promises.applyTo(pv), class, cmp.Or(c.states.get(pv.UID).releaseSeen, time.Now()))
}

// isInDelay reports whether the delete delay holds pv, according to the caches.
func (c *Controller) isInDelay(pv *corev1.PersistentVolume) bool {
	return c.delayOf(pv, c.classOf(pv)).Holds(time.Now())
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
	ctx context.Context, pv *corev1.PersistentVolume, delay provisioning.DeletionDelay, missing copies,
) (next loop.Result) {
	hasFinalizer := slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
	// An empty annotation of the class is no duration either, and cannot be copied.
	hasCopy := delay.Value == "" || sameDelay(delay.Value, pv.Annotations[wellknown.AnnDeleteDelay])
	if missing.delay = delay.Value; !hasFinalizer || !hasCopy || missing.directory != "" {
		var err error
		next, err = c.changeFinalizer(ctx, pv, volume.AddFinalizer, missing)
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
