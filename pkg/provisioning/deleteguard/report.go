package deleteguard

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// This file decides whether and how a volume that stays in the storage system is reported. A report is
// a Warning event, a log message and metrics that ask an administrator to look for the volume.

// HoldsData reports whether holder certainly has the handle of v, or retains or deletes its directory.
func HoldsData(holder, v provisioning.BackingVolume) bool {
	return holder.Handle == v.Handle || HoldsDirectory(holder, v)
}

// BoundHolder returns one of the others that has the data of v and a Bound PersistentVolume (PV). An
// Available PV doesn't count, because it can vanish without a report.
func BoundHolder(v provisioning.BackingVolume, others []provisioning.BackingVolume) (_ provisioning.BackingVolume, found bool) {
	for _, other := range others {
		isBound := other.PV != nil && other.PV.Status.Phase == corev1.VolumeBound
		if isBound && !volume.DeletedWithoutVolume(other.PV) && HoldsData(other, v) {
			return other, true
		}
	}
	return provisioning.BackingVolume{}, false
}

// HoldsDirectory reports whether it is certain that the PersistentVolume of holder looks after the
// directory of v, so that v needs no report.
func HoldsDirectory(holder, v provisioning.BackingVolume) bool {
	isCertain := v.Directory.Host != "" && v.Directory.Erases(holder.Directory)
	return isCertain && holder.PV != nil && looksAfterDirectory(holder)
}

// looksAfterDirectory reports whether the PV of v retains its directory, or eventually deletes it.
func looksAfterDirectory(v provisioning.BackingVolume) bool {
	return Retains(v.PV) || (v.Directory.Known && !volume.DeletedWithoutVolume(v.PV))
}

// ReasonForKept returns the reason with which to report a volume that outlives its PV.
func ReasonForKept(v provisioning.BackingVolume) provisioning.ReportReason {
	if mayBeReused(v) {
		return provisioning.ReportShared
	}
	return provisioning.ReportKept
}

// ReuseWarning returns the sentence to append to the report about v, or "" if it needs none.
func ReuseWarning(v provisioning.BackingVolume) string {
	if !mayBeReused(v) {
		return ""
	}
	return fmt.Sprintf(". A later PVC can get its directory, %q, under another handle, so keep it until you know whose data it holds",
		v.Directory)
}

// mayBeReused reports whether a later claim can get the directory of a PersistentVolume. It doesn't
// ask the StorageClass, which may have been deleted or replaced.
func mayBeReused(v provisioning.BackingVolume) bool {
	// A path that contains the generated name of the PV can't be given to another PVC.
	hasGeneratedName := directory.NamesProvisioner(v.PV)
	isUnique := hasGeneratedName && strings.Contains(v.Directory.Path, v.Name)
	return v.Directory.Known && !isUnique
}
