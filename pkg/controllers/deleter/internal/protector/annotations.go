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

// A PV is annotated with its class's delete delay, so that the delay outlasts the class: a chart removes
// claims and class together. Until the annotation is written, this process remembers it as a promise.

// annotations are the values that a PersistentVolume still has to get; empty for none.
type annotations struct{ delay, directory string }

// RememberClass makes the delete delay of the class, which may be nil, count for pv even if the class
// is deleted before pv is annotated.
func (p *Protector) RememberClass(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	p.promise(pv, class)
}

// promise remembers and returns what pv lacks of the class, which is nil if it is gone.
func (p *Protector) promise(pv *corev1.PersistentVolume, class *storagev1.StorageClass) annotations {
	return p.states.update(pv.UID, pv.Name, func(s *state) {
		s.promised = missingAnnotations(p.settings, pv, class, *s, p.history.of(class))
		if s.promised != (annotations{}) && p.reader.OnOtherNode(pv) { // The instance of that node writes them.
			s.promised = annotations{}
		}
	}).promised
}

// confirmDelay notes that no earlier release has kept pv because of the delay that applies now.
func (p *Protector) confirmDelay(pv *corev1.PersistentVolume) {
	// A value in hours needs no confirmation. It must not replace that of the days from which it was
	// converted, because a worker may still be judging that version of the PV.
	value := pv.Annotations[wellknown.AnnDeleteDelay]
	if pv.Status.Phase == corev1.VolumeReleased && delay.InvalidBeforeDays(value) {
		p.states.update(pv.UID, pv.Name, func(s *state) { s.confirmedDelay = value })
	}
}

// missingAnnotations returns what pv lacks. class is nil if it is gone, and known has the previous result.
func missingAnnotations(
	s provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass, known state, seen seenDelays,
) (missing annotations) {
	if pv.DeletionTimestamp != nil { // No delay applies to it.
		return annotations{}
	}
	has := pv.Annotations[wellknown.AnnDeleteDelay]
	// An annotation in hours would end the protection of a volume that an earlier release has kept.
	if current := known.applyTo(pv, class); !delay.PredatesDays(current, class) {
		if wanted := wantedDelay(current, class, seen); wanted != has && !isSameDelay(has, wanted) {
			missing.delay = wanted
		}
	}
	// Only a volume with a delay needs its directory, and only one that was provisioned has it from the class.
	hasDelay := s.DeleteDelay > 0 || isLonger(has, "") || isLonger(missing.delay, "")
	_, provisioned := pv.Annotations[wellknown.AnnProvisionedBy]
	if hasDelay && provisioned && pv.Annotations[wellknown.AnnDirectory] == "" {
		missing.directory = cmp.Or(known.promised.directory, directoryByClass(s, pv, class))
	}
	return missing
}

// wantedDelay returns the value that the annotation of pv should have.
func wantedDelay(pv *corev1.PersistentVolume, class *storagev1.StorageClass, seen seenDelays) string {
	has := pv.Annotations[wellknown.AnnDeleteDelay]
	isReleased := volume.ShouldDelete(pv)
	ofClass, annotated := delay.OfClass(class)
	var followsClass bool
	switch {
	case !annotated:
		// A released volume keeps even a withdrawn value, because nothing that merely goes missing permits a deletion.
		if !isReleased && seen.wasWithdrawn(has, class) {
			return "0"
		}
	case !delay.IsValid(ofClass):
		// Without any annotation, the volume would be deleted at once when a chart removes class and claim together.
		followsClass = lengthOf(has) == 0
	case isReleased:
		// The class decides. If it says 0, the annotation stays, to show that the volume has had a delay.
		followsClass = lengthOf(ofClass) > 0
	default:
		// A longer delay that the class never had is the volume's own, and survives.
		followsClass = !isLonger(has, ofClass) || !delay.IsValid(has) || seen.includes(has)
	}
	if followsClass {
		return delay.InHours(ofClass)
	}
	return has
}

// directoryByClass returns the annotation that pv would get if it were provisioned today; empty for none.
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

// lengthOf returns how long the value of the annotation keeps a volume. One that is no duration keeps it for ever.
func lengthOf(value string) time.Duration {
	length, err := delay.Parse(cmp.Or(value, "0"))
	if err != nil {
		return math.MaxInt64
	}
	return length
}

func isLonger(value, other string) bool { return lengthOf(value) > lengthOf(other) }

// isSameDelay reports whether the annotation of a PersistentVolume says the same as wanted, also to an earlier release.
func isSameDelay(has, wanted string) bool {
	return lengthOf(has) == lengthOf(wanted) && !delay.InDays(has)
}

// applyTo returns pv as it will be when its annotations are written; pv itself if it lacks none. A shorter delay counts only
// once it is written.
func (s state) applyTo(pv *corev1.PersistentVolume, class *storagev1.StorageClass) *corev1.PersistentVolume {
	has := pv.Annotations[wellknown.AnnDeleteDelay]
	value := has
	if has == s.confirmedDelay && delay.PredatesDays(pv, class) {
		if !delay.InDays(has) { // Then the class has the days, and they replace an invalid annotation.
			value, _ = delay.OfClass(class)
		}
		value = delay.InHours(value)
	}
	if isLonger(s.promised.delay, value) {
		value = s.promised.delay
	}
	if value != has {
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
