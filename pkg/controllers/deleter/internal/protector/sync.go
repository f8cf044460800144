package protector

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/pvlog"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// sync brings the finalizer and the annotations of a PersistentVolume (PV) up to date. Each write
// carries the cached resource version, so it fails if the PV has changed, for instance in its reclaim
// policy, and the next sync decides again.
func (p *Protector) sync(ctx context.Context, name string) loop.Result {
	pv := p.cache.PV(name)
	if pv == nil || !p.settings.OursPV(pv) {
		return loop.Done()
	}
	defer p.forgetDeleted(pv)
	ctx = pvlog.NewContext(ctx, pv, p.reader.HandleOf(pv))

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

	missing := p.promise(pv, class)
	if wait := p.delayOf(pv, class); wait.Holds(p.correctedNow(pv)) {
		return p.protectDelayed(ctx, pv, wait, missing)
	}

	change := volume.NeededFinalizerChange(pv)
	// No delay holds the volume here, so once it is released, it needs no annotations.
	needsAnnotations := missing != annotations{} && !volume.ShouldDelete(pv)
	switch {
	case change == volume.KeepFinalizer && !needsAnnotations:
		return loop.Done()
	case change != volume.KeepFinalizer && !p.recordCleared(klog.FromContext(ctx), pv):
		return loop.Requeue()
	}
	next, _ := p.changeFinalizer(ctx, pv, change, missing)
	return next
}

// classToFollow returns the class of pv, or nil. It asks the API server before a delay is shortened,
// because the cached class may be older than a longer delay that an administrator has put on the PV.
func (p *Protector) classToFollow(ctx context.Context, pv *corev1.PersistentVolume) (*storagev1.StorageClass, error) {
	cached := p.classOf(pv)
	wanted := p.promise(pv, cached).delay
	if wanted != "" && isLonger(pv.Annotations[wellknown.AnnDeleteDelay], wanted) {
		return p.LiveClass(ctx, pv)
	}
	return cached, nil
}

// protectDelayed prepares a PV that waits for its delete delay. With the finalizer, deleting the PV
// deletes the volume, and with the annotation, the wait outlasts the class and --delete-delay. An
// event announces the end of the delay only after that write has succeeded or was refused.
func (p *Protector) protectDelayed(
	ctx context.Context, pv *corev1.PersistentVolume, wait provisioning.DeletionDelay, missing annotations,
) (next loop.Result) {
	hasFinalizer := slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
	if wait.Err == nil {
		// A delay from the flag is recorded too. missingAnnotations has decided about invalid values.
		missing.delay = delay.InHours(wait.Value)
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
			return next
		}
	}
	if wait.Err != nil { // The deleter warns about an invalid delay.
		return next
	}

	event := provisioning.EventDelayed(pv.Name, wait, hasFinalizer)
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
	p.announceDelay(ctx, pv, wait, event)
	return next
}

// removeStaleOptOut removes an opt-out from rebinding that was copied from an earlier PVC, once the PV
// has been bound again.
func (p *Protector) removeStaleOptOut(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	patch, isStale := rebind.StaleOptOutPatch(pv)
	if !isStale || p.reader.OnOtherNode(pv) {
		return loop.Done()
	}
	if err := shared.PatchPV(ctx, p.background, pv.Name, patch); err != nil {
		klog.FromContext(ctx).V(2).Info("Cannot remove an opt-out that no longer applies, trying again",
			"reason", err.Error())
		return loop.Requeue()
	}
	return loop.Done()
}
