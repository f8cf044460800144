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

// sync brings the PersistentVolume with that name up to date. Each request has the resource version of the cached object.
// It fails if the object has changed, for instance its reclaim policy, and the next sync decides again.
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

// protect adds the finalizer or removes it, as volume.NeededFinalizerChange or the delete delay decides, and writes the
// annotations.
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
	needsAnnotations := missing != annotations{} && !volume.ShouldDelete(pv) // A volume that is due needs none any more.
	switch {
	case change == volume.KeepFinalizer && !needsAnnotations:
		return loop.Done()
	case change != volume.KeepFinalizer && !p.recordCleared(klog.FromContext(ctx), pv):
		return loop.Requeue()
	}
	next, _ := p.changeFinalizer(ctx, pv, change, missing)
	return next
}

// classToFollow returns the class of pv; nil for none. It asks the API server before a delay is shortened, because the
// cached class may be older than a longer delay that an administrator has put on the PersistentVolume.
func (p *Protector) classToFollow(ctx context.Context, pv *corev1.PersistentVolume) (*storagev1.StorageClass, error) {
	cached := p.classOf(pv)
	wanted := p.promise(pv, cached).delay
	if wanted != "" && isLonger(pv.Annotations[wellknown.AnnDeleteDelay], wanted) {
		return p.LiveClass(ctx, pv)
	}
	return cached, nil
}

// protectDelayed gives a PersistentVolume that waits for its delete delay the finalizer, so that deleting it deletes the
// volume, and the delay annotation, so that the wait outlasts its class and the flag. Only then the event promises a time.
func (p *Protector) protectDelayed(
	ctx context.Context, pv *corev1.PersistentVolume, wait provisioning.DeletionDelay, missing annotations,
) (next loop.Result) {
	hasFinalizer := slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
	if wait.Err == nil { // The flag is recorded too. Whether an invalid value is, missingAnnotations has decided.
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
	if wait.Err != nil { // The deleter has warned.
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

// removeStaleOptOut removes the opt-out that came from a claim, once the volume has been bound again.
func (p *Protector) removeStaleOptOut(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	patch, isStale := rebind.StaleOptOutPatch(pv)
	if !isStale || p.reader.OnOtherNode(pv) {
		return loop.Done()
	}
	if err := shared.PatchPV(ctx, p.background, pv.Name, patch); err != nil {
		klog.FromContext(ctx).V(2).Info("Cannot remove an opt-out that no longer applies, trying again", "reason", err.Error())
		return loop.Requeue()
	}
	return loop.Done()
}
