package directory

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file tells whether the path of one PersistentVolume (PV) is inside another volume. The path shows
// that in two ways: it is below the volume's directory, or it has an element with the volume's UUID.
// An index finds such PVs by storing each under its Enclosures, and looking up those of the volume.

// cephPrefix begins the handles of ceph-csi, which end in the UUID of the volume's directory. The
// handles of other drivers can end in the UUID of something that volumes share, such as a pool.
const cephPrefix = "0001-"

// IsHandWritten reports whether a person has chosen the name and the path of a PV. A provisioned PV is
// still recognized after it has moved to another PVC, if its name has the whole UID of the first.
func IsHandWritten(pv *corev1.PersistentVolume) bool {
	// The annotation alone proves nothing, because it is often copied into a hand-written PV.
	hasMoved := NamesProvisioner(pv) && volume.UUIDAtEnd(pv.Name) != ""
	return !hasMoved && MayBeHandWritten(pv)
}

// MayBeHandWritten is true for each PV that IsHandWritten or IsRenamedCopy.
func MayBeHandWritten(pv *corev1.PersistentVolume) bool {
	return pv.Spec.ClaimRef == nil || !volume.NamedAfter(pv.Name, pv.Spec.ClaimRef.UID)
}

// IsRenamedCopy reports whether a PV has the UUID of another PV's name. With a copied annotation, it looks
// provisioned, but no provisioner uses a UID twice, and no tenant can choose one.
func IsRenamedCopy(pv *corev1.PersistentVolume, ofName string) bool {
	id := volume.UUIDAtEnd(ofName)
	return id != "" && id == volume.UUIDAtEnd(pv.Name) && MayBeHandWritten(pv)
}

// NamesProvisioner reports whether an annotation of the PV says that a provisioner has created it.
func NamesProvisioner(pv *corev1.PersistentVolume) bool {
	return shield.Provisioner(pv) != ""
}

// Contains reports whether DeleteVolume for a volume in d erases the other directory, because that is
// below d. A StaticNFS directory may also be d itself.
func (d Directory) Contains(other Directory) bool {
	if !d.canContain() || !matches(d.Host, other.Host) {
		return false
	}
	if other.Family == StaticNFS {
		return d.Family == FileServer && strings.HasPrefix(other.Path+"/", d.Path+"/")
	}
	return strings.HasPrefix(other.Path, d.Path+"/")
}

// canContain leaves out EFS, where DeleteVolume may remove nothing but the access point.
func (d Directory) canContain() bool { return d.Known && d.Family != AccessPoint }

// HasUUIDOf reports whether an element of the path is named after the volume of the PV with that name
// and handle. Only the path of a hand-written PV may be trusted to lead into that volume, because a
// tenant can name a PVC, and therefore its directory, after the volume of somebody else.
func (d Directory) HasUUIDOf(pvName, handle string) bool {
	ofVolume := appendUUIDsOfVolume(nil, pvName, handle)
	return slices.ContainsFunc(appendUUIDsInPath(nil, d.Path), func(id string) bool { return slices.Contains(ofVolume, id) })
}

// IsNamedAfterAVolume reports whether the last element of the path ends in a UUID.
func (d Directory) IsNamedAfterAVolume() bool { return volume.UUIDAtEnd(d.Path) != "" }

// Enclosures returns the keys under which to index a PV with this directory: the parents of its path,
// each with a final slash, and the UUIDs in it if the PV may be hand-written. It needs only the fields
// Family and Path.
func (d Directory) Enclosures(mayBeHandWritten bool) (keys []string) {
	for i := range len(d.Path) {
		if d.Path[i] == '/' {
			keys = append(keys, d.Path[:i+1])
		}
	}
	if d.Family == StaticNFS {
		keys = append(keys, d.Path+"/")
	}
	if mayBeHandWritten {
		keys = appendUUIDsInPath(keys, d.Path)
	}
	return keys
}

// KeysOfVolume returns the keys under which to look for the PVs inside the volume that has this
// directory, which may be the zero value. Each such PV has one of them among its Enclosures.
func (d Directory) KeysOfVolume(pvName, handle string) (keys []string) {
	if d.canContain() {
		keys = append(keys, d.Path+"/")
	}
	return appendUUIDsOfVolume(keys, pvName, handle)
}

func appendUUIDsOfVolume(ids []string, pvName, handle string) []string {
	if id := volume.UUIDAtEnd(pvName); id != "" {
		ids = append(ids, id)
	}
	if strings.HasPrefix(handle, cephPrefix) && volume.UUIDAtEnd(handle) != "" {
		ids = append(ids, volume.UUIDAtEnd(handle))
	}
	return ids
}

// appendUUIDsInPath appends each UUID that follows a dash, and ends an element of the path. Underscores
// count as dashes, because some storage systems allow no dash in a name.
func appendUUIDsInPath(ids []string, dirPath string) []string {
	for element := range strings.SplitSeq(strings.ReplaceAll(dirPath, "_", "-"), "/") {
		if id := volume.UIDIn(element); id != "" {
			ids = append(ids, string(id))
		}
	}
	return ids
}
