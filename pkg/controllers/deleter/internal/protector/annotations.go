package protector

import (
	"cmp"
	"maps"
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// A delete delay keeps a released volume for a while. It is copied from the StorageClass to each
// PersistentVolume (PV), so that it outlasts the class: a Helm chart removes PVCs and class together.
// Until the annotation is written, this process remembers it as a promise.

// annotations are the values that still have to be written to a PV. An empty one needs no write.
type annotations struct {
	delay     string
	directory string
}

// RememberClass makes the delete delay of the class, which may be nil, count for pv even if the class
// is deleted before pv is annotated.
func (p *Protector) RememberClass(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	p.promise(pv, class)
}

// promise remembers and returns the annotations that pv lacks. class is nil if it is gone.
func (p *Protector) promise(pv *corev1.PersistentVolume, class *storagev1.StorageClass) annotations {
	return p.states.update(pv.UID, pv.Name, func(s *state) {
		s.promised = missingAnnotations(p.settings, pv, class, *s, p.history.of(class))
		if s.promised != (annotations{}) && p.reader.OnOtherNode(pv) { // That node's sidecar writes them.
			s.promised = annotations{}
		}
	}).promised
}

// confirmDelay lets the PV's current delay count even if it is in days. The caller has seen the
// release or a change of the delay, so the precaution of delay.PredatesDays isn't needed.
func (p *Protector) confirmDelay(pv *corev1.PersistentVolume) {
	// A value in hours needs no confirmation. It must not replace that of the days from which it was
	// converted, because a worker may still be judging that version of the PV.
	value := pv.Annotations[wellknown.AnnDeleteDelay]
	if pv.Status.Phase == corev1.VolumeReleased && delay.InvalidBeforeDays(value) {
		p.states.update(pv.UID, pv.Name, func(s *state) { s.confirmedDelay = value })
	}
}

// missingAnnotations returns what pv lacks. class is nil if it is gone, and known has the last result.
func missingAnnotations(
	settings provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass,
	known state, seen seenDelays,
) (missing annotations) {
	if pv.DeletionTimestamp != nil { // No delay applies to it.
		return annotations{}
	}

	onPV := pv.Annotations[wellknown.AnnDeleteDelay]
	// Converting days to hours would end the protection of a volume that an older version may have kept.
	if current := known.applyTo(pv, class); !delay.PredatesDays(current, class) {
		if wanted := wantedDelay(current, class, seen); wanted != onPV && !isSameDelay(onPV, wanted) {
			missing.delay = wanted
		}
	}

	// Only a volume with a delay needs its directory, and only a provisioned one got that from the class.
	hasDelay := settings.DeleteDelay > 0 || isLonger(onPV, "") || isLonger(missing.delay, "")
	_, provisioned := pv.Annotations[wellknown.AnnProvisionedBy]
	if hasDelay && provisioned && pv.Annotations[wellknown.AnnDirectory] == "" {
		missing.directory = cmp.Or(known.promised.directory, directoryByClass(settings, pv, class))
	}
	return missing
}

// wantedDelay returns the value that the annotation of pv should have.
func wantedDelay(pv *corev1.PersistentVolume, class *storagev1.StorageClass, seen seenDelays) string {
	onPV := pv.Annotations[wellknown.AnnDeleteDelay]
	isReleased := volume.ShouldDelete(pv)
	ofClass, annotated := delay.OfClass(class)

	var followsClass bool
	switch {
	case !annotated:
		// A released volume keeps even a withdrawn value, so that a missing setting deletes nothing.
		if !isReleased && seen.wasWithdrawn(onPV, class) {
			return "0"
		}
	case !delay.IsValid(ofClass):
		// Without an annotation, the volume would be deleted at once if class and PVC go together.
		followsClass = lengthOf(onPV) == 0
	case isReleased:
		// The class decides. If it says 0, the annotation stays, to show that the volume has had a delay.
		followsClass = lengthOf(ofClass) > 0
	default:
		// A longer delay that the class never had is the volume's own, and survives.
		followsClass = !isLonger(onPV, ofClass) || !delay.IsValid(onPV) || seen.includes(onPV)
	}
	if followsClass {
		return delay.InHours(ofClass)
	}
	return onPV
}

// directoryByClass returns the directory annotation that pv would get if it were provisioned now, or "".
func directoryByClass(s provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass) string {
	ref := pv.Spec.ClaimRef
	if class == nil || ref == nil || directory.Annotation(class.Parameters) == "" {
		return ""
	}
	parameters := maps.Clone(class.Parameters)
	if s.ExtraCreateMetadata {
		parameters[wellknown.ParamClaimName] = ref.Name
		parameters[wellknown.ParamClaimNamespace] = ref.Namespace
	}
	return directory.Annotation(parameters)
}

// lengthOf returns how long a value of the annotation keeps a volume. An invalid value keeps it forever.
func lengthOf(value string) time.Duration {
	length, err := delay.Parse(cmp.Or(value, "0"))
	if err != nil {
		return math.MaxInt64
	}
	return length
}

func isLonger(value, other string) bool { return lengthOf(value) > lengthOf(other) }

// isSameDelay reports whether a PV's annotation means the same as wanted, to older versions too.
func isSameDelay(has, wanted string) bool {
	return lengthOf(has) == lengthOf(wanted) && !delay.InDays(has)
}

// applyTo returns pv as it will be once its annotations are written, or pv itself if it lacks none. A
// shorter delay counts only once it is written.
func (s state) applyTo(pv *corev1.PersistentVolume, class *storagev1.StorageClass) *corev1.PersistentVolume {
	onPV := pv.Annotations[wellknown.AnnDeleteDelay]
	value := onPV
	if onPV == s.confirmedDelay && delay.PredatesDays(pv, class) {
		if !delay.InDays(onPV) { // Then the class has the days, and they replace an invalid annotation.
			value, _ = delay.OfClass(class)
		}
		value = delay.InHours(value)
	}
	if isLonger(s.promised.delay, value) {
		value = s.promised.delay
	}

	if value != onPV {
		pv = withAnnotation(pv, wellknown.AnnDeleteDelay, value)
	}
	if s.promised.directory != "" && pv.Annotations[wellknown.AnnDirectory] == "" {
		pv = withAnnotation(pv, wellknown.AnnDirectory, s.promised.directory)
	}
	return pv
}

// withAnnotation returns a read-only version of pv that has the annotation.
func withAnnotation(pv *corev1.PersistentVolume, key, value string) *corev1.PersistentVolume {
	changed := *pv
	changed.Annotations = maps.Clone(pv.Annotations)
	metav1.SetMetaDataAnnotation(&changed.ObjectMeta, key, value)
	return &changed
}
