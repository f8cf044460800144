package protector

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// sync brings the finalizer and the annotations of a PersistentVolume (PV) up to date. Each write
// carries the cached resource version. So it fails if the PV has changed, for instance in its
// reclaim policy, and the next sync decides again.
func (p *Protector) sync(ctx context.Context, name string) loop.Result {
	pv := p.cache.PV(name)
	if pv == nil || !p.settings.OursPV(pv) {
		return loop.Done()
	}
	defer p.forgetIfDeleted(pv)
	ctx = shared.LogContext(ctx, pv, p.reader.HandleOf(pv))

	if next := p.protect(ctx, pv); next != loop.Done() {
		return next
	}
	return p.removeStaleOptOut(ctx, pv)
}

// protect adds or removes the finalizer, as volume.NeededFinalizerChange or the delete delay requires,
// and writes the missing annotations.
func (p *Protector) protect(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	class, err := p.classToFollow(ctx, pv)
	if err != nil {
		klog.FromContext(ctx).Error(err, "Cannot read the delete delay of the StorageClass, trying again")
		return loop.Requeue()
	}

	missing := p.rememberMissing(pv, class)
	if deleteDelay := p.delayOf(pv, class); deleteDelay.Holds(p.correctedNow(pv)) {
		return p.protectDelayed(ctx, pv, deleteDelay, missing)
	}

	change := volume.NeededFinalizerChange(pv)
	// No delay holds the volume here, so once it is released, it needs no annotations.
	needsAnnotations := missing != annotations{} && !volume.ShouldDelete(pv)
	switch {
	case change == volume.KeepFinalizer && !needsAnnotations:
		return loop.Done()
	case change != volume.KeepFinalizer && !p.checkRecordCleared(klog.FromContext(ctx), pv):
		return loop.Requeue() // The finalizer must stay for now.
	}
	next, _ := p.changeFinalizer(ctx, pv, change, missing) // It has reported the error.
	return next
}

// classToFollow returns the class of pv, or nil if there is none. If the cached class would shorten
// the PV's delay, the class is read from the API server. The cached class may be older than a longer
// delay that an administrator has put on the PV.
func (p *Protector) classToFollow(ctx context.Context, pv *corev1.PersistentVolume) (*storagev1.StorageClass, error) {
	cached := p.classOf(pv)
	wanted := p.rememberMissing(pv, cached).delay
	if wanted != "" && isLonger(pv.Annotations[wellknown.AnnDeleteDelay], wanted) {
		return p.LiveClass(ctx, pv)
	}
	return cached, nil
}

// protectDelayed writes the finalizer and the delay annotation to a PV that waits for its delete
// delay. The finalizer ensures that deleting the PV also deletes the volume. The annotation keeps
// the delay in force if the class or --delete-delay goes away. Once the write has succeeded or was
// refused, an event announces when the delay ends.
func (p *Protector) protectDelayed(
	ctx context.Context, pv *corev1.PersistentVolume, deleteDelay provisioning.DeletionDelay, missing annotations,
) (next loop.Result) {
	hasFinalizer := slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
	if deleteDelay.Err == nil {
		// The PV gets the delay that applies, even if it comes from --delete-delay. For an invalid
		// delay, missing.delay already has the right value.
		missing.delay = delay.InHours(deleteDelay.Value)
	}
	isAnnotated := missing.delay == "" || isSameDelay(pv.Annotations[wellknown.AnnDeleteDelay], missing.delay)

	var err error
	if !hasFinalizer || !isAnnotated || missing.directory != "" {
		next, err = p.changeFinalizer(ctx, pv, volume.AddFinalizer, missing)
		switch {
		case err == nil:
			hasFinalizer = true
			isAnnotated = true
		case !apierr.Refused(err) && !errors.Is(err, cluster.ErrNotGranted):
			// The write wasn't refused, so the event waits for a later sync.
			return next
		}
	}
	if deleteDelay.Err != nil { // The deleter warns about an invalid delay.
		return next
	}

	event := provisioning.EventDelayed(pv.Name, deleteDelay, hasFinalizer)
	event.Message = undo.Caution(pv, p.reader.Unreachable) + event.Message
	if !isAnnotated {
		event.Message += ". The volume is deleted earlier if the annotation or the flag is removed: " +
			"the delay cannot be recorded in the PersistentVolume"
	}
	switch {
	case errors.Is(err, cluster.ErrNotGranted):
		event.Message += ". The sidecar needs permission to patch persistentvolumes"
	case err != nil: // RBAC allows the request, so an admission policy has refused it.
		event.Message += ". The API server returned: " + err.Error()
	}
	p.announceDelay(ctx, pv, deleteDelay, event)
	return next
}

// removeStaleOptOut removes an opt-out that was copied from an earlier PVC, once the PV has been
// bound again. An opt-out is an annotation that keeps a recreated PVC from getting the PV back.
func (p *Protector) removeStaleOptOut(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	patch, isStale := rebind.StaleOptOutPatch(pv)
	if !isStale || p.reader.OnOtherNode(pv) {
		return loop.Done()
	}
	if _, err := shared.ApplyPatch(ctx, p.background, pv.Name, patch); err != nil {
		klog.FromContext(ctx).V(2).Info("Cannot remove an opt-out that no longer applies, trying again",
			"reason", err.Error())
		return loop.Requeue()
	}
	return loop.Done()
}
