package guard

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Facts are what the deletion of a volume depends on. They are read-only.
type Facts struct {
	Settings provisioning.Settings
	Now      time.Time
	// Volume has the PersistentVolume that is judged, and Delay is its delete delay.
	Volume provisioning.Volume
	Delay  provisioning.DeletionDelay
	// Claim is the claim with the name in claimRef, whatever its UID; nil for none.
	Claim *corev1.PersistentVolumeClaim
	// Others are the other volumes that may have the same data, those that are being created included.
	Others []Other
	// AttachedTo is a node to which a VolumeAttachment attaches the volume; empty for none.
	AttachedTo string

	// RecordsUnread reports that the operations of earlier processes are not known yet.
	RecordsUnread bool
	// Recorded reports that the operation that has created the volume has not ended, or that a Lease still has it.
	Recorded bool
	// Clones are the operations that copy the volume.
	Clones []Clone
}

// Other is a volume that may have the data of the judged one. Its PV is nil while it is being created.
type Other struct {
	provisioning.Volume
	// Claimant is the claim with the name in claimRef; nil for none. It matters only if the volume is released.
	Claimant *corev1.PersistentVolumeClaim
	// Leaving reports that the deleter is removing the PersistentVolume, and will not call DeleteVolume for it.
	Leaving bool
}

// Clone is an operation that copies a volume.
type Clone struct {
	Claim types.NamespacedName
	// Until is when an orphaned operation stops holding its source; zero while its claim waits for the copy.
	Until time.Time
}

// Objects are the objects of the cluster, from caches or from lists.
type Objects struct {
	Settings provisioning.Settings
	// Claim returns nil if there is no claim of that name.
	Claim func(namespace, name string) *corev1.PersistentVolumeClaim
	// Sharing returns the volumes of the PersistentVolumes that may have the data of v. It may include v.
	Sharing       func(v provisioning.Volume) []provisioning.Volume
	AttachmentsOf func(pvName string) []*storagev1.VolumeAttachment
}

// Facts gathers the facts about v that the objects show. The caller adds what it knows about operations.
func (o Objects) Facts(v provisioning.Volume, now time.Time) Facts {
	f := Facts{Settings: o.Settings, Now: now, Volume: v, Delay: o.Settings.DeletionDelay(v.PV, v.Class, now)}
	if !volume.ShouldDelete(v.PV) {
		return f
	}
	f.Claim = o.Claim(v.Claim.Namespace, v.Claim.Name)
	for _, sharing := range o.Sharing(v) {
		if sharing.Name == v.Name {
			continue
		}
		other := Other{Volume: sharing}
		if volume.ShouldDelete(other.PV) {
			other.Claimant = o.Claim(other.Claim.Namespace, other.Claim.Name)
		}
		f.Others = append(f.Others, other)
	}
	if attachments := o.AttachmentsOf(v.Name); len(attachments) > 0 {
		f.AttachedTo = attachments[0].Spec.NodeName
	}
	return f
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

// Index finds the volumes that share data, for a caller that has a list of PersistentVolumes and no cache.
type Index map[indexKey][]provisioning.Volume

// indexKey has one field set.
type indexKey struct {
	handle, path string
	claim        types.NamespacedName
}

func keysOf(v provisioning.Volume) [3]indexKey {
	return [...]indexKey{{handle: v.Handle}, {path: v.Directory.Path}, {claim: v.Claim}}
}

// Add adds the volume of a PersistentVolume.
func (index Index) Add(v provisioning.Volume) {
	for _, key := range keysOf(v) {
		if key != (indexKey{}) {
			index[key] = append(index[key], v)
		}
	}
}

// Sharing implements Objects.Sharing.
func (index Index) Sharing(v provisioning.Volume) (sharing []provisioning.Volume) {
	seen := map[string]bool{}
	for _, key := range keysOf(v) {
		for _, other := range index[key] {
			if !seen[other.Name] && v.SharesData(other) {
				seen[other.Name], sharing = true, append(sharing, other)
			}
		}
	}
	return sharing
}
