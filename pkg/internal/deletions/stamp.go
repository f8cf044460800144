package deletions

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// A stamp is the annotation deletion-sent. The deleter writes it before each DeleteVolume call whose
// directory or handle a new PVC can get, so that the next process knows of a call that may still run.

// Stamp returns the value of the annotation for a call that is sent now. It is never older than the
// release of pv, so that a node whose clock is behind can't make it look like that of an earlier release.
func Stamp(pv *corev1.PersistentVolume, now time.Time) string {
	if released := pv.Status.LastPhaseTransitionTime; released != nil && now.Before(released.Time) {
		now = released.Time
	}
	return now.UTC().Format(time.RFC3339)
}

// SentAt returns the time in the stamp of pv. It is zero if pv has no stamp, or if that isn't a time.
func SentAt(pv *corev1.PersistentVolume) time.Time {
	stamp, found := pv.Annotations[wellknown.AnnDeletionSent]
	if !found {
		return time.Time{}
	}
	sentAt, _ := time.Parse(time.RFC3339, stamp)
	return sentAt
}
