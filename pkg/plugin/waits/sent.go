package waits

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file explains the stamp, which is the annotation deletion-sent. It stays on a PersistentVolume
// that was rescued after a DeleteVolume call, so it may belong to an earlier release.

// SentSinceRelease reports whether pv is released, and has got a DeleteVolume call since. If the time
// of the release is unknown, any stamp counts.
func SentSinceRelease(pv *corev1.PersistentVolume) bool {
	sentAt := deletions.SentAt(pv)
	// Both times have whole seconds, and the call usually comes in the second of the release.
	return volume.ShowsRelease(pv) && !sentAt.IsZero() && !sentAt.Before(timeOrZero(pv.Status.LastPhaseTransitionTime))
}

// DescribeSent says when pv was last stamped. The deleter can still drop the call after that.
func DescribeSent(pv *corev1.PersistentVolume) string {
	return fmt.Sprintf("the driver may have been asked to delete the volume at %s (annotation %s)",
		Time(deletions.SentAt(pv)), wellknown.AnnDeletionSent)
}

// MayStillDelete reports whether the stamp of pv is recent enough to hold PVCs back. pv may be nil.
// heldAt is when a PVC was last seen to wait for it, or zero.
func MayStillDelete(pv *corev1.PersistentVolume, heldAt, now time.Time) bool {
	if pv == nil || deletions.SentAt(pv).IsZero() {
		return false
	}
	// The hold begins when the call ends, and the sidecar's timeout may be unknown.
	const longCall = 2 * time.Minute
	return now.Before(latest(deletions.SentAt(pv), heldAt).Add(longCall + deletions.MaxHold))
}

// DescribeHold says why and how long the stamp of pv holds PVCs back.
func DescribeHold(pv *corev1.PersistentVolume) string {
	return fmt.Sprintf("%s, and may still be at work. The wait ends at most %.0f minutes after the end of that call",
		DescribeSent(pv), deletions.MaxHold.Minutes())
}
