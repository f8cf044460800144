package deleted

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	pkgvolume "github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// volume is a PV that has a claimRef, together with the objects that decide what happens to its data.
type volume struct {
	pv *corev1.PersistentVolume
	// claimKey is the namespace and name in the claimRef.
	claimKey types.NamespacedName
	state    volumeState
	// class is nil if the StorageClass is gone.
	class  *storagev1.StorageClass
	driver *driver

	// deletedClaim is the deleted claim that still has the volume, or nil. It stays set after the
	// volume has been reserved.
	deletedClaim *corev1.PersistentVolumeClaim
	// boundClaim is the claim that has the volume and isn't deleted, or nil. Its phase may be Lost.
	boundClaim *corev1.PersistentVolumeClaim

	// attachments may be incomplete if attachmentsErr is set.
	attachments    []*storagev1.VolumeAttachment
	attachmentsErr error
	// lastReceipt is what an earlier undelete has recorded on the PV, or zero.
	lastReceipt receipt
	// nodeLoss says that the volume is local to a node that no longer exists. It is "" otherwise.
	nodeLoss string
}

// volumeState is how a volume relates to the claim in its claimRef. The PV's phase can't be used
// for this, because it lags behind.
type volumeState int

const (
	// inUse means that the claim exists, and has the volume or is about to get it.
	inUse volumeState = iota
	// released means that the claim is gone, or has got another volume.
	released
	// reserved means that the claimRef has no UID, so the next claim of the name gets the volume.
	reserved
	// terminating means that the claim or its namespace is being deleted, so the volume is released
	// once the pods have stopped.
	terminating
)

// newVolume describes a PV. claim is the claim with the name in its claimRef, or nil.
func (s *clusterState) newVolume(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim, d *driver) *volume {
	v := &volume{
		pv:             pv,
		claimKey:       deleteguard.ClaimOf(pv),
		state:          stateOf(pv, claim),
		class:          s.inventory.Classes[storagehelpers.GetPersistentVolumeClass(pv)],
		driver:         d,
		attachments:    s.attachments[pv.Name],
		attachmentsErr: s.attachmentsErr,
		lastReceipt:    receiptOf(pv),
		nodeLoss:       s.nodes.Loss(pv),
	}

	if s.isDeleted(claim) && v.state != released {
		v.applyClaimDeletion(claim)
	}
	if v.state == inUse && claim.UID == pv.Spec.ClaimRef.UID && claim.Spec.VolumeName == pv.Name {
		v.boundClaim = claim
	}
	return v
}

// stateOf returns the state of a PV that has a claimRef. claim is the claim with that name, or nil.
// It doesn't consider whether the claim is being deleted, so it never returns terminating.
func stateOf(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) volumeState {
	uid := pv.Spec.ClaimRef.UID
	if uid == "" {
		claimHasVolume := claim != nil && claim.Spec.VolumeName == pv.Name && !deleteguard.AsksByName(claim)
		if claimHasVolume {
			return inUse
		}
		return reserved
	}

	if claim == nil || claim.UID != uid || hasOtherVolume(claim, pv) {
		return released
	}
	return inUse
}

// applyClaimDeletion corrects the state of a volume whose claim still exists, but is deleted.
func (v *volume) applyClaimDeletion(claim *corev1.PersistentVolumeClaim) {
	switch {
	case v.pv.Spec.ClaimRef.UID == "":
		v.state = reserved
		if claim.Spec.VolumeName == v.pv.Name {
			v.deletedClaim = claim
		}
	case pkgvolume.ShowsRelease(v.pv):
		// The claim disappeared after it was read, so the deletion of the volume may have begun.
		v.state = released
	default:
		v.state = terminating
		v.deletedClaim = claim
	}
}

// hasOtherVolume reports whether the claim names a volume other than the PV.
func hasOtherVolume(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	return claim.Spec.VolumeName != "" && claim.Spec.VolumeName != pv.Name
}

// lacksClaim reports whether the volume is released, reserved or terminating.
func (v *volume) lacksClaim() bool { return v.state != inUse }

// isSeenByBinder reports whether kube-controller-manager has seen the reservation, or has bound the
// volume already.
func (v *volume) isSeenByBinder() bool {
	isAvailable := v.state == reserved && v.pv.Status.Phase == corev1.VolumeAvailable
	return isAvailable || v.state == inUse
}

// releasedAt returns when the volume lost its claim, or the zero time if that is unknown.
func (v *volume) releasedAt(now time.Time) time.Time {
	if v.state != released && v.state != terminating {
		return time.Time{}
	}
	if !pkgvolume.ShowsRelease(v.pv) {
		// The release can come at any moment.
		return now
	}
	return ptr.Deref(v.pv.Status.LastPhaseTransitionTime, metav1.Time{}).UTC()
}

// asReleased returns the PV as the sidecar's deleter sees it after the release. If the time of the
// release is unknown, it assumes the earliest possible time.
func (v *volume) asReleased(now time.Time) *corev1.PersistentVolume {
	pv := delay.AsReleased(v.pv)
	releasedAt := cmp.Or(v.releasedAt(now), v.receipt().Released, waits.CreatedAt(v.pv))
	pv.Status.LastPhaseTransitionTime = &metav1.Time{Time: releasedAt}

	// The UID that the reservation removed may have been that of a temporary claim, whose volume
	// has no delete delay.
	if uid := v.pv.Annotations[wellknown.AnnTemporary]; uid != "" && v.state == reserved {
		pv.Spec.ClaimRef = &corev1.ObjectReference{UID: types.UID(uid)}
	}
	return pv
}

// deletionBegun reports whether the sidecar has put the mark on the PV that precedes DeleteVolume.
func (v *volume) deletionBegun() bool {
	// The mark is compared with the UID in the claimRef, which a manual reservation removes. So on
	// a reserved volume, any mark counts.
	isReservedWithMark := v.state == reserved && v.pv.Annotations[wellknown.AnnDeletionBegun] != ""
	return rebind.DeletionBegun(v.pv) || isReservedWithMark
}

// deletionSent reports whether the PV has the stamp of a DeleteVolume call that may have come after
// its last release. Unlike the mark, that stamp prevents no rescue, and it stays on the PV.
func (v *volume) deletionSent() bool {
	if deletions.SentAt(v.pv).IsZero() {
		return false
	}
	if v.hasDoubtedRelease() { // The PV may have been recreated, which gives it a later time of release.
		return true
	}
	if pkgvolume.ShowsRelease(v.pv) {
		return waits.SentSinceRelease(v.pv)
	}
	// A reservation has erased the time of the release, so only a receipt can show that the stamp is older.
	wasReserved := (v.state == reserved && v.deletedClaim == nil) || v.isRescued()
	return wasReserved && v.receipt().SafeUntil.IsZero()
}

// mayHaveUnseenDelay reports whether the sidecar's --delete-delay applies to the volume, and its
// value is unknown.
func (v *volume) mayHaveUnseenDelay() bool {
	canHaveDelay := v.driver.noDelayReason() == "" && !delay.IsTemporary(v.pv)
	return canHaveDelay && delay.UnknownFlagMayApply(v.class, v.driver.serving.DelayFlag != nil)
}
