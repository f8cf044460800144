package guard

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Facts are what the deletion of a volume depends on. They are read-only.
type Facts struct {
	Settings provisioning.Settings
	Now      time.Time
	// Volume has the PersistentVolume that is judged and its class, and Delay is its delete delay.
	Volume provisioning.Volume
	Delay  provisioning.DeletionDelay
	// Postponement is how much later than Delay.Until the delay ends, because Now is ahead of the API server's clock.
	Postponement time.Duration
	// Claim is the claim with the name in claimRef, whatever its UID; nil for none.
	Claim *corev1.PersistentVolumeClaim
	// Circumstances are those of Claim, if that is pending.
	Circumstances rebind.Circumstances
	// Asking are the claims of all namespaces that name the PersistentVolume in volumeName, and are not bound.
	Asking []*corev1.PersistentVolumeClaim
	// Attachment is a VolumeAttachment of the volume; nil for none.
	Attachment *storagev1.VolumeAttachment

	// Recorded reports that the operation that has created the volume has not ended, or that a Lease still has it.
	Recorded bool
	// Clones are the operations that copy the volume.
	Clones []Clone
	// Leaving reports that the deleter is removing the PersistentVolume, and will not call DeleteVolume for it again.
	Leaving bool

	// Twins are the other volumes with the same handle or directory, those that are being created included.
	Twins []*Twin
}

// Clone is an operation that copies a volume.
type Clone struct {
	Claim types.NamespacedName
	// Until is when an orphaned operation stops holding its source; zero while its claim waits for the copy.
	Until time.Time
}

// HadDelay reports whether the volume has had a delete delay, even if an administrator has cut that short. Others may
// have come to use its directory since the moment at which external-provisioner would have deleted it.
func (f *Facts) HadDelay() bool {
	pv := f.Volume.PV
	if pv.DeletionTimestamp != nil {
		pv = delay.AsReleased(pv)
	}
	applying := f.Settings.DeletionDelay(pv, f.Volume.Class, f.Now)
	copied := provisioning.Settings{}.DeletionDelay(pv, nil, f.Now)
	isSet := func(d provisioning.DeletionDelay) bool { return d.Duration > 0 || d.Err != nil }
	return isSet(applying) || isSet(copied)
}

func (f *Facts) isInDelay() bool { return f.Delay.Holds(f.Now.Add(-f.Postponement)) }

// Sought returns the volume as its twins are looked up.
func (f *Facts) Sought() provisioning.Volume {
	v := f.Volume
	if v.Directory.Family == directory.AccessPoint && !f.HadDelay() { // The twins of its directory are doubtful, and cannot hold it.
		v.Directory = directory.Directory{}
	}
	if v.Directory.Family == directory.FileServer {
		v.Directory.AfterDelay = !f.isInDelay() && f.HadDelay()
	}
	return v
}

// VolumeOf returns the volume of pv. class is the StorageClass that pv names; nil if there is none.
func VolumeOf(
	s provisioning.Settings, pv *corev1.PersistentVolume, handle string, class *storagev1.StorageClass, now time.Time,
) provisioning.Volume {
	return provisioning.Volume{
		Name: pv.Name, Handle: handle, PV: pv, Class: class, Claim: ClaimOf(pv), Directory: directory.OfPV(pv),
		Delayed: s.DeletionDelay(pv, class, now).Holds(now),
	}
}

// ClaimOf returns the name in the claimRef of pv; zero for none.
func ClaimOf(pv *corev1.PersistentVolume) types.NamespacedName {
	if ref := pv.Spec.ClaimRef; ref != nil {
		return types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	}
	return types.NamespacedName{}
}

// AsksByName reports whether the claim belongs in Facts.Asking of the PersistentVolume in its volumeName.
func AsksByName(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Spec.VolumeName != "" && claim.Status.Phase != corev1.ClaimBound
}
