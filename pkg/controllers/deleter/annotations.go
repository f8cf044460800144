package deleter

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

// missingAnnotations returns what pv lacks. class is nil if it is gone, and known has the previous result.
func missingAnnotations(
	s provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass, known protectorState, seen seenDelays,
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
	has, isReleased := pv.Annotations[wellknown.AnnDeleteDelay], volume.ShouldDelete(pv)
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
		parameters[wellknown.ParamClaimName], parameters[wellknown.ParamClaimNamespace] = ref.Name, ref.Namespace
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
func (s protectorState) applyTo(pv *corev1.PersistentVolume, class *storagev1.StorageClass) *corev1.PersistentVolume {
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
