package deleteguard

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// PVFacts are what the guards, which are the conditions for DeleteVolume, need to know about a
// PersistentVolume (PV) and its volume. They are read-only.
type PVFacts struct {
	Settings provisioning.Settings
	Now      time.Time
	// Volume has the PV that is judged, and its StorageClass.
	Volume provisioning.BackingVolume
	// Delay says how long the volume is kept after its release.
	Delay provisioning.DeletionDelay
	// Postponement is how much later the delay ends because Now is ahead of the API server's clock.
	Postponement time.Duration

	// Claim is the PVC with the name in claimRef, whatever its UID. It is nil if there is none.
	Claim *corev1.PersistentVolumeClaim
	// Circumstances are what the provisioner knows about Claim while Claim is pending.
	Circumstances rebind.Circumstances
	// Asking are the unbound PVCs of all namespaces that name the PV in volumeName.
	Asking []*corev1.PersistentVolumeClaim
	// Attachment is a VolumeAttachment of the volume, or nil if it has none.
	Attachment *storagev1.VolumeAttachment

	// Recorded reports that the volume's CreateVolume calls haven't ended, or are still in a Lease.
	Recorded bool
	// Clones are the volumes that are being cloned from this one.
	Clones []Clone
	// Leaving reports that the deleter is removing the PV, and won't call DeleteVolume for it again.
	Leaving bool

	// Twins are the other volumes with the same handle or directory, including those being created.
	// If no other guard holds the volume, they also include the PVs inside it.
	Twins []*Twin
}

// Clone is a volume that is being cloned from the judged one.
type Clone struct {
	Claim types.NamespacedName
	// Until is when the clone stops protecting its source. It is zero while Claim still waits for
	// the clone.
	Until time.Time
}

// HadDelay reports whether the volume has had a delete delay, even one that was cut short. During a
// delay, other volumes may have begun to use its directory. external-provisioner, which has no
// delay, would have deleted the volume before that.
func (f *PVFacts) HadDelay() bool {
	pv := f.Volume.PV
	if pv.DeletionTimestamp != nil { // Deleting a PV ends its delay, but that delay still counts here.
		pv = delay.AsReleased(pv)
	}
	configured := f.Settings.DeletionDelay(pv, f.Volume.Class, f.Now)
	annotatedOnPV := provisioning.Settings{}.DeletionDelay(pv, nil, f.Now)
	isSet := func(d provisioning.DeletionDelay) bool { return d.Duration > 0 || d.Err != nil }
	return isSet(configured) || isSet(annotatedOnPV)
}

func (f *PVFacts) isInDelay() bool { return f.Delay.Holds(f.Now.Add(-f.Postponement)) }

// Sought returns the volume with which to search for twins. Some twins count only for some volumes.
func (f *PVFacts) Sought() provisioning.BackingVolume {
	v := f.Volume
	if v.Directory.Family == directory.AccessPoint && !f.HadDelay() {
		// A shared EFS directory blocks a deletion only after a delay (see noDoubtfulTwin).
		v.Directory = directory.Directory{}
	}
	if v.Directory.Family == directory.FileServer {
		v.Directory.SeeksStaticNFS = f.heedsStaticNFS()
	}
	return v
}

// heedsStaticNFS reports whether a hand-written NFS PV with the volume's path is a twin.
func (f *PVFacts) heedsStaticNFS() bool {
	// The usual Retain policy of such a PV would end the delay, so a brief look at the files would
	// remove the waiting PV and leak the directory.
	if f.isInDelay() {
		return false
	}
	// If the class reuses directories, a forgotten PV would keep the old files for a recreated PVC.
	// With a confirmed onDelete: retain, DeleteVolume erases nothing.
	return f.HadDelay() || (HasOwnDirectory(f.Volume) && !f.Volume.Directory.IsLeftAlone())
}

// VolumeOf returns the volume of pv. class is the StorageClass that pv names, or nil if there is none.
func VolumeOf(
	s provisioning.Settings, pv *corev1.PersistentVolume, handle string, class *storagev1.StorageClass, now time.Time,
) provisioning.BackingVolume {
	return provisioning.BackingVolume{
		Name:      pv.Name,
		Handle:    handle,
		PV:        pv,
		Class:     class,
		Claim:     ClaimOf(pv),
		Directory: directory.OfPV(pv),
		Delayed:   s.DeletionDelay(pv, class, now).Holds(now),
	}
}

// ClaimOf returns the name in the claimRef of pv, or the zero value if it has no claimRef.
func ClaimOf(pv *corev1.PersistentVolume) types.NamespacedName {
	if ref := pv.Spec.ClaimRef; ref != nil {
		return types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	}
	return types.NamespacedName{}
}

// AsksByName reports whether the claim names a PV in volumeName and isn't bound, as in PVFacts.Asking.
func AsksByName(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Spec.VolumeName != "" && claim.Status.Phase != corev1.ClaimBound
}
