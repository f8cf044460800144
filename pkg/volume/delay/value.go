package delay

import (
	"errors"
	"maps"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

const day = 24 * time.Hour

// ErrInvalid is the error of Parse.
var ErrInvalid = errors.New("want a duration such as 0, 90m, 72h or 7d")

// Parse returns the length of a delete delay, which is how long a released volume is kept. The value
// is a Go duration that isn't negative, and may begin with whole days, as in "1d12h".
func Parse(value string) (time.Duration, error) {
	dayCount, rest, hasDays := strings.Cut(value, "d")
	if !hasDays {
		dayCount = "0"
		rest = value
	} else if rest == "" {
		rest = "0"
	}

	days, errDays := strconv.ParseUint(dayCount, 10, 16)
	length, errRest := time.ParseDuration(rest)
	sum := time.Duration(days)*day + length // It is negative after an overflow.
	if errDays != nil || errRest != nil || length < 0 || sum < 0 {
		return 0, ErrInvalid
	}
	return sum, nil
}

// Format returns a delay as users type it: "72h" for what Go prints as "72h0m0s".
func Format(d time.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}

// IsValid reports whether Parse accepts the value.
func IsValid(value string) bool {
	_, err := Parse(value)
	return err == nil
}

// InDays reports whether the value is valid and is written with days.
func InDays(value string) bool { return strings.Contains(value, "d") && IsValid(value) }

// InvalidBeforeDays reports whether a version of the sidecar without support for days rejects the value.
func InvalidBeforeDays(value string) bool { return InDays(value) || !IsValid(value) }

// InHours converts days to hours, so that older versions can read the copy on a PersistentVolume.
func InHours(value string) string {
	if !InDays(value) {
		return value
	}
	length, _ := Parse(value)
	return strings.Replace(length.String(), "h0m0s", "h", 1)
}

// OfClass returns the delete delay annotation of the class, which may be nil.
func OfClass(class *storagev1.StorageClass) (value string, annotated bool) {
	if class != nil {
		value, annotated = class.Annotations[wellknown.AnnDeleteDelay]
	}
	return value, annotated
}

// UnknownFlagMayApply reports whether a command must allow for a --delete-delay that it couldn't
// read. That flag applies only if the class, which may be nil, has no annotation.
func UnknownFlagMayApply(class *storagev1.StorageClass, isFlagKnown bool) bool {
	_, classDecides := OfClass(class)
	return !isFlagKnown && !classDecides
}

// PredatesDays reports whether an older version of the sidecar may have kept this released volume
// indefinitely. Older versions rejected a delay in days, and kept a volume whose delay was invalid.
// Those days may have passed long ago, and an upgrade must not delete anything.
func PredatesDays(pv *corev1.PersistentVolume, class *storagev1.StorageClass) bool {
	onPV, isOnPV := pv.Annotations[wellknown.AnnDeleteDelay]
	if !isOnPV || pv.Status.Phase != corev1.VolumeReleased {
		return false
	}
	if ofClass, annotated := OfClass(class); annotated {
		// The two values may differ, because older versions didn't replace one invalid copy with another.
		return InDays(ofClass) && InvalidBeforeDays(onPV)
	}
	return InDays(onPV)
}

// AsReleased returns pv as if it were released and not being deleted, so that the caller can ask which
// delay it would have. The result shares memory with pv, and is read-only.
func AsReleased(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	released := *pv
	released.DeletionTimestamp = nil
	released.Status.Phase = corev1.VolumeReleased
	if ref := pv.Spec.ClaimRef; ref == nil || ref.UID == "" {
		released.Spec.ClaimRef = &corev1.ObjectReference{UID: "next-claim"} // Any UID makes it count as released.
	}
	// The deleter turns days into hours when it sees the release.
	if onPV := pv.Annotations[wellknown.AnnDeleteDelay]; InDays(onPV) && pv.Status.Phase != corev1.VolumeReleased {
		released.Annotations = maps.Clone(pv.Annotations)
		released.Annotations[wellknown.AnnDeleteDelay] = InHours(onPV)
	}
	return &released
}
