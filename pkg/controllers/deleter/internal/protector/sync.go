package protector

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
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
// writes the missing annotations, and adds or removes the shield.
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
	var unshield shield.Change
	if p.hasStaleShield(pv) {
		unshield = shield.Remove(pv)
	}
	switch {
	case change == volume.KeepFinalizer && !needsAnnotations && unshield == nil:
		return loop.Done()
	case change != volume.KeepFinalizer && !p.checkRecordCleared(klog.FromContext(ctx), pv):
		return loop.Requeue() // The finalizer must stay for now.
	}
	next, _ := p.changeFinalizer(ctx, pv, change, missing, unshield) // It has reported the error.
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

// protectDelayed writes the finalizer, the delay annotation and the shield to a PV that waits for its
// delete delay. The finalizer ensures that deleting the PV also deletes the volume. The annotation keeps
// the delay in force if the class or --delete-delay goes away. Once the write has succeeded or was
// refused, an event announces when the delay ends.
func (p *Protector) protectDelayed(
	ctx context.Context, pv *corev1.PersistentVolume, deleteDelay provisioning.DeletionDelay, missing annotations,
) loop.Result {
	addsShield := p.lacksShield(pv)
	if addsShield && p.states.get(pv.UID).releaseSeen.IsZero() {
		return loop.Done() // OnRelease has yet to say whether there is a proof. The PV is queued after it.
	}
	if deleteDelay.Err == nil {
		// The PV gets the delay that applies, even if it comes from --delete-delay. For an invalid
		// delay, missing.delay already has the right value.
		missing.delay = delay.InHours(deleteDelay.Value)
	}

	has, next, err := p.writeProtection(ctx, pv, missing, addsShield)
	// After any other error, the event waits for a later sync. The deleter warns about an invalid delay.
	if (err == nil || isRefusal(err)) && deleteDelay.Err == nil {
		event := eventDelayed(pv.Name, deleteDelay, has, err)
		event.Message = undo.Caution(pv, p.reader.Unreachable) + event.Message
		p.announceDelay(ctx, pv, deleteDelay, event)
	}
	return next
}

// writeProtection writes what a delayed PV lacks, and returns what it has afterward.
func (p *Protector) writeProtection(
	ctx context.Context, pv *corev1.PersistentVolume, missing annotations, addsShield bool,
) (has protection, next loop.Result, err error) {
	if addsShield {
		if next, err = p.addShield(ctx, pv, missing); err == nil {
			return protection{finalizer: true, delay: true, shield: true}, next, nil
		}
	}
	has = protection{
		finalizer: slices.Contains(pv.Finalizers, wellknown.FinalizerPV),
		delay:     missing.delay == "" || isSameDelay(pv.Annotations[wellknown.AnnDeleteDelay], missing.delay),
		shield:    shield.Has(pv),
	}
	hasTheRest := has.finalizer && has.delay && missing.directory == ""
	if hasTheRest || (err != nil && !isRefusal(err)) {
		return has, next, err
	}

	// An admission policy may refuse only the shield, which is then tried again after the backoff.
	if nextOfRest, errRest := p.changeFinalizer(ctx, pv, volume.AddFinalizer, missing, nil); errRest != nil {
		return has, nextOfRest, errRest
	}
	has.finalizer, has.delay = true, true
	return has, next, err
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
