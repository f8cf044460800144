package protector

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// OnPV handles an informer event for a PersistentVolume (PV) of this driver, and queues the PV if its
// finalizer or annotations need a change. oldPV is nil if the PV is new to this process.
func (p *Protector) OnPV(oldPV, newPV *corev1.PersistentVolume) {
	if oldPV != nil {
		hasNewDelay := oldPV.Annotations[wellknown.AnnDeleteDelay] != newPV.Annotations[wellknown.AnnDeleteDelay]
		// This process sees the delay change, or may be seeing the release. Either way, no older
		// version of the sidecar has kept the volume because of this delay.
		if hasNewDelay || oldPV.Status.Phase != corev1.VolumeReleased {
			p.confirmDelay(newPV)
		}
		if shield.Has(oldPV) && !shield.Has(newPV) {
			// From now on, an external-provisioner that runs too could get to the volume before the next shield.
			p.states.update(newPV.UID, newPV.Name, func(s *state) { s.intactFor = "" })
		}
	}
	p.review(newPV, p.classOf(newPV))
}

// ReviewClasses does the work of OnClass for all cached classes that have a delay, with a single
// scan of the PVs. It returns those classes by name, and must be called before OnClass.
func (p *Protector) ReviewClasses() map[string]*storagev1.StorageClass {
	classes := map[string]*storagev1.StorageClass{}
	for _, class := range p.cache.Classes() {
		if _, hasDelay := delay.OfClass(class); hasDelay {
			p.history.add(class)
			classes[class.Name] = class
		}
	}
	p.reviewPVsOf(classes, false /* isCorrection */)
	return classes
}

// OnClass handles a class whose delete delay is new, changed or removed.
func (p *Protector) OnClass(class *storagev1.StorageClass) {
	isCorrection := p.history.add(class)
	p.reviewPVsOf(map[string]*storagev1.StorageClass{class.Name: class}, isCorrection)
}

// reviewPVsOf calls review for this driver's PVs of the classes. isCorrection reports that a valid
// delay has just replaced another value on the class.
func (p *Protector) reviewPVsOf(classes map[string]*storagev1.StorageClass, isCorrection bool) {
	if len(classes) == 0 {
		return
	}
	p.eachPV(func(pv *corev1.PersistentVolume) {
		class := classes[storagehelpers.GetPersistentVolumeClass(pv)]
		if class == nil || !p.settings.OursPV(pv) {
			return
		}
		if isCorrection {
			p.confirmDelay(pv)
		}
		p.review(pv, class)
		p.forgetIfDeleted(pv)
	})
}

// OnRelease notes when a PV was released. oldPV is nil if this process has not seen the object before.
// isIntact reports that the delete delay has kept the volume from the moment of this release.
func (p *Protector) OnRelease(oldPV, newPV *corev1.PersistentVolume, isIntact bool) {
	p.states.update(newPV.UID, newPV.Name, func(s *state) {
		s.releaseState = releaseState{releaseSeen: time.Now(), foundReleased: oldPV == nil}
		if isIntact {
			s.intactFor = newPV.Spec.ClaimRef.UID
		}
	})
}

// OnDelayed queues a PV that waits for its delete delay, so that the delay is recorded and announced.
func (p *Protector) OnDelayed(pv *corev1.PersistentVolume) {
	p.states.update(pv.UID, pv.Name, func(s *state) { s.isWaiting = true })
	p.queue.Add(pv.Name)
	p.backlog.requestCount()
}

// review queues pv if its finalizer, its shield or its annotations have to be changed, and warns if pv has lost
// its delete delay. class is nil if the class is gone.
func (p *Protector) review(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	p.warnOfLostDelay(pv, class)
	missing := p.rememberMissing(pv, class)
	_, hasStaleOptOut := rebind.StaleOptOutPatch(pv)
	// The shield doesn't wait for OnDelayed, because all workers of the deleter may hang in the driver.
	changesShield := p.hasStaleShield(pv) || (p.IsInDelay(pv) && p.lacksShield(pv))
	if missing != (annotations{}) || hasStaleOptOut || changesShield || volume.NeededFinalizerChange(pv) != volume.KeepFinalizer {
		p.queue.Add(pv.Name)
	}
}

// RetryDenied queues the PersistentVolumes that waited for the permission to change them.
func (p *Protector) RetryDenied() {
	for _, name := range p.states.where(func(s state) bool { return s.finalizerDenied }) {
		p.queue.Add(name)
	}
}

// eachPV visits the PersistentVolumes one at a time. The cache stores them compactly, so a slice of
// all those of a large class would take more memory than the cache itself.
func (p *Protector) eachPV(visit func(*corev1.PersistentVolume)) {
	p.cache.FindPVs(func(pv *corev1.PersistentVolume) bool {
		visit(pv)
		return false // FindPVs collects nothing.
	})
}
