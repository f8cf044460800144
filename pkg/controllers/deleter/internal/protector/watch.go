package protector

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// OnPV handles an informer event for a PersistentVolume (PV) of this driver, and queues the PV if its
// finalizer or annotations need a change. old is nil if the PV is new to this process.
func (p *Protector) OnPV(old, now *corev1.PersistentVolume) {
	if old != nil {
		hasNewDelay := old.Annotations[wellknown.AnnDeleteDelay] != now.Annotations[wellknown.AnnDeleteDelay]
		if hasNewDelay || old.Status.Phase != corev1.VolumeReleased {
			p.confirmDelay(now)
		}
	}
	p.review(now, p.classOf(now))
}

// ReviewClasses is OnClass for all cached classes that have a delay, with one scan of the PVs instead of
// one for each class. It returns those classes by name, and must be called before OnClass.
func (p *Protector) ReviewClasses() map[string]*storagev1.StorageClass {
	cache, ok := p.cache.(classLister)
	if !ok {
		return nil
	}

	classes := map[string]*storagev1.StorageClass{}
	for _, class := range cache.Classes() {
		if _, hasDelay := delay.OfClass(class); hasDelay {
			p.history.add(class)
			classes[class.Name] = class
		}
	}
	p.reviewPVsOf(classes, false)
	return classes
}

// OnClass handles a class whose delete delay is new, changed or removed.
func (p *Protector) OnClass(class *storagev1.StorageClass) {
	isCorrection := p.history.add(class)
	p.reviewPVsOf(map[string]*storagev1.StorageClass{class.Name: class}, isCorrection)
}

// reviewPVsOf reviews this driver's PVs of the classes. isCorrection reports that a valid delay has
// just replaced another value.
func (p *Protector) reviewPVsOf(classes map[string]*storagev1.StorageClass, isCorrection bool) {
	cache, ok := p.cache.(pvFinder)
	if !ok || len(classes) == 0 {
		return
	}
	eachPV(cache, func(pv *corev1.PersistentVolume) {
		class := classes[storagehelpers.GetPersistentVolumeClass(pv)]
		if class == nil || !p.settings.OursPV(pv) {
			return
		}
		if isCorrection {
			p.confirmDelay(pv)
		}
		p.review(pv, class)
		p.forgetDeleted(pv)
	})
}

// OnRelease notes when a PV was released. old is nil if this process has not seen the object before.
func (p *Protector) OnRelease(old, now *corev1.PersistentVolume) {
	p.states.update(now.UID, now.Name, func(s *state) {
		s.release = release{releaseSeen: time.Now(), foundReleased: old == nil}
	})
}

// OnDelayed queues a PV that waits for its delete delay, so that the delay is recorded and announced.
func (p *Protector) OnDelayed(pv *corev1.PersistentVolume) {
	p.queue.Add(pv.Name)
	p.backlog.requestCount()
}

// review queues pv if it has to be changed. class is nil if it is gone.
func (p *Protector) review(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	p.warnOfLostDelay(pv, class)
	missing := p.promise(pv, class)
	_, hasStaleOptOut := rebind.StaleOptOutPatch(pv)
	if missing != (annotations{}) || hasStaleOptOut || volume.NeededFinalizerChange(pv) != volume.KeepFinalizer {
		p.queue.Add(pv.Name)
	}
}

// RetryDenied queues the PersistentVolumes that waited for the permission to change them.
func (p *Protector) RetryDenied() {
	for _, name := range p.states.where(func(s state) bool { return s.finalizerDenied }) {
		p.queue.Add(name)
	}
}

// pvFinder is a cache that can iterate over its PersistentVolumes.
type pvFinder interface {
	FindPVs(match func(*corev1.PersistentVolume) bool) []*corev1.PersistentVolume
}

// classLister is a cache that can list its StorageClasses.
type classLister interface {
	Classes() []*storagev1.StorageClass
}

// Both are found by type assertions, which would fail silently without these checks.
var (
	_ pvFinder    = (*cluster.Informers)(nil)
	_ classLister = (*cluster.Informers)(nil)
)

// eachPV visits the PersistentVolumes one at a time. The cache stores them compactly, so a slice of
// all those of a large class would take more memory than the cache itself.
func eachPV(pvs pvFinder, visit func(*corev1.PersistentVolume)) {
	pvs.FindPVs(func(pv *corev1.PersistentVolume) bool {
		visit(pv)
		return false
	})
}
