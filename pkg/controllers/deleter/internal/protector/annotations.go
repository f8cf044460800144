package protector

import (
	"cmp"
	"maps"
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// A delete delay keeps a released volume for a while. It is copied from the StorageClass to an
// annotation on each PersistentVolume (PV), so that it outlasts the class. A Helm chart, for example,
// removes PVCs and class together. Until the annotation is written, this process keeps it in memory.

// annotations are the values that still have to be written to a PV. An empty one needs no write.
type annotations struct {
	delay     string
	directory string
}

// RememberClass makes the delete delay of the class, which may be nil, count for pv even if the class
// is deleted before pv is annotated.
func (p *Protector) RememberClass(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	p.rememberMissing(pv, class)
}

// rememberMissing stores and returns the annotations that pv lacks. class is nil if the class is gone.
func (p *Protector) rememberMissing(pv *corev1.PersistentVolume, class *storagev1.StorageClass) annotations {
	return p.states.update(pv.UID, pv.Name, func(s *state) {
		s.unwritten = missingAnnotations(p.settings, pv, class, *s, p.history.of(class))
		if s.unwritten != (annotations{}) && p.reader.OnOtherNode(pv) { // That node's sidecar writes them.
			s.unwritten = annotations{}
		}
	}).unwritten
}

// confirmDelay lets the PV's current delay expire even if it is written in days. Older versions of the
// sidecar kept such a volume forever, and an upgrade must not delete it (see delay.PredatesDays). That
// precaution isn't needed once the caller has seen the release or a change of the delay.
func (p *Protector) confirmDelay(pv *corev1.PersistentVolume) {
	// A value in hours needs no confirmation. Storing it would also overwrite the confirmed value in
	// days, which a worker that judges an older version of the PV may still need.
	value := pv.Annotations[wellknown.AnnDeleteDelay]
	if pv.Status.Phase == corev1.VolumeReleased && delay.InvalidBeforeDays(value) {
		p.states.update(pv.UID, pv.Name, func(s *state) { s.confirmedDelay = value })
	}
}

// missingAnnotations returns the annotations that pv lacks. class is nil if the class is gone.
// pvState has the previous result, and classHistory has the delays that the class has had.
func missingAnnotations(
	settings provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass,
	pvState state, classHistory seenDelays,
) (missing annotations) {
	if pv.DeletionTimestamp != nil { // No delay applies to a PV that is being deleted.
		return annotations{}
	}

	onPV := pv.Annotations[wellknown.AnnDeleteDelay]
	// If an older version may have kept the volume because its delay is in days, the annotation is
	// left alone. Converting it to hours would let the delay expire.
	if current := pvState.applyTo(pv, class); !delay.PredatesDays(current, class) {
		if wanted := wantedDelay(current, class, classHistory); wanted != onPV && !isSameDelay(onPV, wanted) {
			missing.delay = wanted
		}
	}

	// Only a volume with a delay needs the directory annotation. The directory is derived from the
	// class, which is right only for a provisioned volume.
	hasDelay := settings.DeleteDelay > 0 || isLonger(onPV, "") || isLonger(missing.delay, "") // "" is no delay.
	_, provisioned := shield.LookupProvisioner(pv)
	if hasDelay && provisioned && pv.Annotations[wellknown.AnnDirectory] == "" {
		missing.directory = cmp.Or(pvState.unwritten.directory, directoryByClass(settings, pv, class))
	}
	return missing
}

// wantedDelay returns the value that the delay annotation of pv should have.
func wantedDelay(pv *corev1.PersistentVolume, class *storagev1.StorageClass, classHistory seenDelays) string {
	onPV := pv.Annotations[wellknown.AnnDeleteDelay]
	isReleased := volume.ShouldDelete(pv)
	ofClass, annotated := delay.OfClass(class)

	var followsClass bool
	switch {
	case !annotated:
		// If an invalid value was removed from the class, the PV's copy of it is reset. A released
		// volume keeps its copy, because a missing setting must delete nothing.
		if !isReleased && classHistory.wasWithdrawn(onPV, class) {
			return "0"
		}
	case !delay.IsValid(ofClass):
		// An invalid value is copied only to a PV that has no delay. Without the copy, the volume
		// would be deleted at once if the class and the PVC are deleted together.
		followsClass = lengthOf(onPV) == 0
	case isReleased:
		// A released PV follows the class, except to 0: its annotation must show that it has had a delay.
		followsClass = lengthOf(ofClass) > 0
	default:
		// The PV follows the class, unless it has its own delay: a longer, valid one that the class
		// never had. A class must be able to shorten its delay, because with a stale value, an EFS
		// volume would wait for all others of its directory.
		followsClass = !isLonger(onPV, ofClass) || !delay.IsValid(onPV) || classHistory.includes(onPV)
	}
	if followsClass {
		return delay.InHours(ofClass)
	}
	return onPV
}

// directoryByClass returns the directory annotation that pv would get if it were provisioned now, or "".
func directoryByClass(settings provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass) string {
	ref := pv.Spec.ClaimRef
	if class == nil || ref == nil || directory.Annotation(class.Parameters) == "" {
		return ""
	}
	parameters := maps.Clone(class.Parameters)
	if settings.ExtraCreateMetadata {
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

// isSameDelay reports whether a PV's annotation needs no rewrite to mean wanted. A value in days
// needs one, because older versions can't read it.
func isSameDelay(onPV, wanted string) bool {
	return lengthOf(onPV) == lengthOf(wanted) && !delay.InDays(onPV)
}

// applyTo returns pv as it will be once its annotations are written, or pv itself if it lacks none.
// An unwritten delay is applied only if it is longer than the current one.
func (s state) applyTo(pv *corev1.PersistentVolume, class *storagev1.StorageClass) *corev1.PersistentVolume {
	onPV := pv.Annotations[wellknown.AnnDeleteDelay]
	value := onPV
	if onPV == s.confirmedDelay && delay.PredatesDays(pv, class) {
		// The delay is confirmed, so it is converted to hours, to which PredatesDays doesn't apply.
		if !delay.InDays(onPV) { // The annotation is invalid, and the days of the class replace it.
			value, _ = delay.OfClass(class)
		}
		value = delay.InHours(value)
	}
	if isLonger(s.unwritten.delay, value) {
		value = s.unwritten.delay
	}

	if value != onPV {
		pv = withAnnotation(pv, wellknown.AnnDeleteDelay, value)
	}
	if s.unwritten.directory != "" && pv.Annotations[wellknown.AnnDirectory] == "" {
		pv = withAnnotation(pv, wellknown.AnnDirectory, s.unwritten.directory)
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
