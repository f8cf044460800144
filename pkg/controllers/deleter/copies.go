package deleter

import (
	"cmp"
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// A PersistentVolume gets a copy of its class's delete delay, so that the delay outlasts the class: a chart removes
// claims and class together. Until the copy is written, this process remembers it as a promise.

// copies are the values of the annotations that a PersistentVolume still has to get; empty for none.
type copies struct{ delay, directory string }

// missingCopies returns what pv lacks. class is nil if it is gone, and promised is the previous result.
func missingCopies(s provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass, promised copies) (missing copies) {
	if pv.DeletionTimestamp != nil { // No delay applies to it.
		return copies{}
	}
	has := pv.Annotations[wellknown.AnnDeleteDelay]
	switch wanted, annotated := delayOfClass(class); {
	case !annotated && isLonger(promised.delay, has):
		missing.delay = promised.delay
	case !annotated, sameDelay(wanted, has):
	case sameDelay(wanted, "") && volume.ShouldDelete(pv): // Its copy shows that it has had a delay.
	default:
		missing.delay = wanted
	}
	// Only a volume with a delay needs its directory, and only one that was provisioned has it from the class.
	hasDelay := s.DeleteDelay > 0 || isLonger(has, "") || isLonger(missing.delay, "")
	_, provisioned := pv.Annotations[wellknown.AnnProvisionedBy]
	if hasDelay && provisioned && pv.Annotations[wellknown.AnnDirectory] == "" {
		missing.directory = cmp.Or(promised.directory, directoryByClass(s, pv, class))
	}
	return missing
}

func delayOfClass(class *storagev1.StorageClass) (value string, annotated bool) {
	if class != nil {
		value, annotated = class.Annotations[wellknown.AnnDeleteDelay]
	}
	return value, annotated
}

// directoryByClass returns the annotation that pv would get if it were provisioned today; empty for none.
func directoryByClass(s provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass) string {
	ref := pv.Spec.ClaimRef
	if class == nil || ref == nil || directory.Annotation(class.Parameters) == "" {
		return ""
	}
	parameters := maps.Clone(class.Parameters)
	if s.ExtraCreateMetadata {
		parameters[wellknown.ParamClaimName], parameters[wellknown.ParamClaimNamespace] = ref.Name, ref.Namespace
	}
	return directory.Annotation(parameters)
}

// lengthOf returns how long the value of the annotation keeps a volume. One that is no duration keeps it for ever.
func lengthOf(delay string) time.Duration {
	const forEver = time.Duration(1<<63 - 1)
	length, err := time.ParseDuration(cmp.Or(delay, "0"))
	if err != nil || length < 0 {
		return forEver
	}
	return length
}

func isLonger(delay, other string) bool { return lengthOf(delay) > lengthOf(other) }

func sameDelay(delay, other string) bool { return lengthOf(delay) == lengthOf(other) }

// promises has the copies that are not written yet, by the name of their PersistentVolume. The zero value is empty.
// Safe for concurrent use.
type promises struct {
	mu     sync.Mutex
	byName map[string]promise
}

type promise struct {
	pv types.UID
	copies
}

// renew replaces the promise to pv by the result of decide, and returns that.
func (p *promises) renew(pv *corev1.PersistentVolume, decide func(promised copies) copies) copies {
	p.mu.Lock()
	defer p.mu.Unlock()
	var promised copies
	if before := p.byName[pv.Name]; before.pv == pv.UID {
		promised = before.copies
	}
	if promised = decide(promised); promised == (copies{}) {
		delete(p.byName, pv.Name)
		return promised
	}
	if p.byName == nil {
		p.byName = map[string]promise{}
	}
	p.byName[pv.Name] = promise{pv.UID, promised}
	return promised
}

func (p *promises) forget(pvName string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.byName, pvName)
}

// applyTo returns pv as it will be when its copies are written; pv itself if it lacks none.
func (p *promises) applyTo(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	p.mu.Lock()
	promised, found := p.byName[pv.Name]
	p.mu.Unlock()
	if !found || promised.pv != pv.UID {
		return pv
	}
	changed := *pv
	changed.Annotations = maps.Clone(pv.Annotations)
	if isLonger(promised.delay, pv.Annotations[wellknown.AnnDeleteDelay]) {
		metav1.SetMetaDataAnnotation(&changed.ObjectMeta, wellknown.AnnDeleteDelay, promised.delay)
	}
	if promised.directory != "" && pv.Annotations[wellknown.AnnDirectory] == "" {
		metav1.SetMetaDataAnnotation(&changed.ObjectMeta, wellknown.AnnDirectory, promised.directory)
	}
	return &changed
}

// promise remembers and returns what pv lacks of the class, which is nil if it is gone.
func (c *Controller) promise(pv *corev1.PersistentVolume, class *storagev1.StorageClass) copies {
	return c.promises.renew(pv, func(promised copies) copies {
		missing := missingCopies(c.settings, pv, class, promised)
		if missing != (copies{}) && c.reader.OnOtherNode(pv) { // The instance of that node writes them.
			return copies{}
		}
		return missing
	})
}

// queueCopies is promise, and has the copies written.
func (c *Controller) queueCopies(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	if c.promise(pv, class) != (copies{}) {
		c.finalizerQueue.Add(pv.Name)
	}
}

// classOf returns the cached StorageClass of pv; nil for none.
func (c *Controller) classOf(pv *corev1.PersistentVolume) *storagev1.StorageClass {
	return c.cache.Class(storagehelpers.GetPersistentVolumeClass(pv))
}
