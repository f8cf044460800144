package deleted

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	pkgvolume "github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// A DeleteVolume call that has timed out may leave no trace, so the lack of a doubt doesn't make data
// safe. This file finds the proof that no such call was sent. It believes nothing that a tenant can write.

// isIntact reports whether something proves that no deletion of the volume has begun. A doubt overrides that.
func (s *clusterState) isIntact(v *volume, r request) bool {
	if hasReceiptWithoutProof(v.pv) {
		// Neither a claim nor Retain brings back what may have been erased before an earlier rescue.
		return false
	}
	isStillClaimed := v.state == terminating || r.isRepairOf(v)
	gotRetainInTime := deleteguard.Retains(v.pv) && (s.retainedUnderClaim.Has(v.pv.Name) || v.hadRetainAtRelease())
	isStillAttached := len(v.attachments) > 0 && v.hasAttacherFinalizer()
	wasIntactAtReservation := v.receipt().Intact && v.receiptCovers(s.now)
	return isStillClaimed || gotRetainInTime || isStillAttached || wasIntactAtReservation || hasLastingProof(v.pv)
}

// receiptCovers reports whether the PV got its phase before the deadline in its receipt. If it didn't,
// the receipt may have come back from a backup, or be left from an earlier rescue.
func (v *volume) receiptCovers(now time.Time) bool {
	return safety{until: v.receipt().SafeUntil}.covers(v.countdownStoppedAt(now))
}

// hadRetainAtRelease reports whether the PV, which has Retain, is known to have had it since before
// its release.
func (v *volume) hadRetainAtRelease() bool {
	_, wasRecreated := v.pv.Annotations[wellknown.AnnFirstCreated]
	// A reservation erases the time of the release, and a recreated PV is released anew.
	showsOwnRelease := v.state == released && !wasRecreated
	if showsOwnRelease && v.pv.Status.Phase == corev1.VolumeBound {
		return true // The phase lags behind, and no deletion begins until it has changed.
	}

	return isRetainDated(v.pv, func(write metav1.ManagedFieldsEntry) bool {
		// Both times have whole seconds, and a deletion often begins in the second of the release.
		isBeforeRelease := pkgvolume.ShowsRelease(v.pv) && write.Time.Before(v.pv.Status.LastPhaseTransitionTime)
		return (showsOwnRelease && isBeforeRelease) || isFirstCreation(v.pv, write)
	})
}

// isFirstCreation reports whether the entry is of the write that created the volume's first PV.
func isFirstCreation(pv *corev1.PersistentVolume, write metav1.ManagedFieldsEntry) bool {
	// A patch in the same second has that time too, but only the creator owns the required fields.
	return !write.Time.After(waits.CreatedAt(pv)) && owns(write, "accessModes") && write.Manager != fieldManager
}

// hasLastingProof reports whether the PV has the sidecar's proof, and has had the shield or Retain ever since.
func hasLastingProof(pv *corev1.PersistentVolume) bool {
	return shield.HasProof(pv) && isShieldUnbroken(pv)
}

// isShieldUnbroken reports whether the PV has the shield, or got Retain before the sidecar removed it.
func isShieldUnbroken(pv *corev1.PersistentVolume) bool {
	if shield.Has(pv) {
		return true
	}
	i := slices.IndexFunc(pv.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Manager == shield.FieldManager && entry.Time != nil
	})
	return i >= 0 && isRetainDated(pv, func(write metav1.ManagedFieldsEntry) bool {
		return !write.Time.After(pv.ManagedFields[i].Time.Time)
	})
}

// wasUnshieldedByHand reports whether the PV may have lost its shield to the command that status prints,
// which works only on a PV that already has Retain. The command that erases a volume removes the proof.
func (v *volume) wasUnshieldedByHand() bool {
	// A reservation removes the UID that the proof has to match.
	hasProof := shield.HasProof(v.pv) || (v.receipt().From != "" && v.pv.Annotations[wellknown.AnnIntact] != "")
	key, _ := shield.Stored(v.pv)
	return hasProof && !slices.ContainsFunc(v.pv.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Manager == shield.FieldManager && owns(entry, key)
	})
}

// isRetainDated reports whether the PV has Retain, and managedFields show that it came in time. The time
// of an entry is that of its manager's last change, so the policy is at least as old. But that doesn't hold
// for a server-side apply that has only joined the owners of the policy, so all owners must be in time.
func isRetainDated(pv *corev1.PersistentVolume, isInTime func(metav1.ManagedFieldsEntry) bool) bool {
	owners := lists.Filter(pv.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		return owns(entry, "persistentVolumeReclaimPolicy")
	})
	isLate := func(write metav1.ManagedFieldsEntry) bool { return write.Time == nil || !isInTime(write) }
	return deleteguard.Retains(pv) && len(owners) > 0 && !slices.ContainsFunc(owners, isLate)
}

// owns reports whether the entry has the field, whose name must be unique within a PV.
func owns(entry metav1.ManagedFieldsEntry, field string) bool {
	return strings.Contains(entry.FieldsV1.GetRawString(), `"f:`+field+`":`)
}
