package provisioning

import (
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// BackingVolume describes a volume of the driver, in enough detail to tell whether it shares its data with
// another volume. The objects that it points to are read-only.
type BackingVolume struct {
	// Name is the name of the volume's PersistentVolume, which may not exist yet.
	Name string
	// Handle is empty until the driver has returned it.
	Handle string
	// Claim is the claim that the volume is or was for, if any.
	Claim types.NamespacedName
	// Class is the volume's StorageClass, or nil if it does not exist.
	Class *storagev1.StorageClass
	// PV is the volume's PersistentVolume, or nil if it does not exist.
	PV *corev1.PersistentVolume
	// Delayed reports that PV is released, and is waiting for its delete delay to end.
	Delayed bool
	// Directory is where the data is stored, such as a path on an NFS server. lookup.Reader.VolumeOf
	// takes it from PV. Until PV exists, it comes from the request or the unsaved PersistentVolume.
	Directory directory.Directory
}

// SharesData reports whether deleting v may erase the data of other. That is the case if both have
// the same handle, or if other may use the directory that is deleted with v. It is also true in
// doubtful cases, such as the same path on two file servers whose names could mean the same host.
func (v BackingVolume) SharesData(other BackingVolume) bool {
	sameHandle := v.Handle != "" && v.Handle == other.Handle
	return sameHandle || v.Directory.MayErase(other.Directory)
}

// CheckUnused returns an error if deleting toDelete could erase data that one of the other volumes
// needs. others may include unrelated volumes. CheckUnused must pass before DeleteVolume is called
// for a volume that has no PersistentVolume. Package deleteguard judges the volumes that have one.
//
// ErrVolumeInUse means that the data certainly belongs to another volume, so toDelete must be kept.
// Any other error means that the deletion must wait, and can be tried again later.
func CheckUnused(toDelete BackingVolume, others []BackingVolume) (waitErr error) {
	for _, other := range others {
		switch {
		case !toDelete.SharesData(other):
			// The volumes are unrelated.
		case toDelete.Handle == other.Handle:
			// Both are the same volume, so DeleteVolume would erase the data of other.
			return InUseBy(other.Name, toDelete.Handle)
		case other.PV != nil && toDelete.Directory.Erases(other.Directory):
			// Unlike SharesData, Erases leaves no doubt that the directory is the same. The other
			// volume has a PersistentVolume, so the directory is in use and must be kept.
			return fmt.Errorf("%w: %q has the directory of PersistentVolume %s",
				ErrVolumeInUse, toDelete.Handle, other.Name)
		default:
			// The directories may differ after all, or the other volume is still being created. Remember
			// to wait, but keep looking, because ErrVolumeInUse for a later volume takes precedence.
			waitErr = fmt.Errorf(
				"volume %q may have the same directory as PersistentVolume %s and is not deleted before that one is",
				toDelete.Handle, other.Name)
		}
	}
	return waitErr
}

// OnOtherNode reports whether pv belongs to another node. That matters with --node-deployment, where
// a driver may use the same handle on each node. node is the node of this process, or "" without
// that flag. nodeTopology is nil if it is unknown. Unlike lookup.Reader.OnOtherNode, this method
// does not translate an in-tree PersistentVolume.
func (s Settings) OnOtherNode(pv *corev1.PersistentVolume, node string, nodeTopology *csi.Topology) bool {
	// A volume that was provisioned on this node is local even if its node affinity no longer
	// matches, because an update of the driver may change the topology keys.
	if node == "" || s.MadeOn(pv, node) {
		return false
	}

	// If the node affinity is invalid, pv counts as local. That is the safe choice, because a
	// PersistentVolume on another node does not prevent the deletion of a volume with the same handle.
	accessible, err := topology.Accessible(pv.Spec.NodeAffinity, nodeTopology)
	return err == nil && !accessible
}

// MadeOn reports whether the sidecar on the given node provisioned pv.
func (s Settings) MadeOn(pv *corev1.PersistentVolume, node string) bool {
	return node != "" && volume.ProvisionedOn(pv, s.Driver) == node
}
