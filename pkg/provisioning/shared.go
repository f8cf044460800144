package provisioning

import (
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodelocal"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

// Volume describes a volume of the driver, in enough detail to tell whether it shares its data with
// another volume. The objects that it points to are read-only.
type Volume struct {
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
	// Directory is where the data is stored, such as a path on an NFS server. It comes from PV or
	// from the CreateVolume request, and is set by lookup.Reader.VolumeOf.
	Directory directory.Directory
}

// SharesData reports whether deleting v may erase the data of other, because they have the same
// handle, or because other may use the directory that is deleted with v.
func (v Volume) SharesData(other Volume) bool {
	sameHandle := v.Handle != "" && v.Handle == other.Handle
	return sameHandle || v.Directory.MayErase(other.Directory)
}

// CheckUnused must pass before DeleteVolume is called for a volume that has no PersistentVolume. It
// returns an error if one of the others, which may include unrelated volumes, may need the data.
// That is ErrVolumeInUse if the handle or the directory certainly belongs to another volume. Any
// other error means that the deletion must wait.
//
// The controllers don't call this for a volume with a PersistentVolume. For that, see RetainedError.
func CheckUnused(toDelete Volume, others []Volume) (wait error) {
	if toDelete.PV != nil {
		return checkSavedUnused(toDelete, others)
	}

	for _, other := range others {
		switch {
		case !toDelete.SharesData(other):
			// The volumes are unrelated.
		case toDelete.Handle == other.Handle:
			return InUseBy(other.Name, toDelete.Handle)
		case other.PV != nil && toDelete.Directory.Erases(other.Directory):
			return fmt.Errorf("%w: %q has the directory of PersistentVolume %s",
				ErrVolumeInUse, toDelete.Handle, other.Name)
		default:
			wait = fmt.Errorf(
				"volume %q may have the same directory as PersistentVolume %s and is not deleted before that one is",
				toDelete.Handle, other.Name)
		}
	}
	return wait
}

// OnOtherNode reports whether pv belongs to another node with --node-deployment, where drivers may
// use the same handle on each node. local is the topology of node, or nil if it is unknown. Unlike
// lookup.Reader.OnOtherNode, this does not translate an in-tree PersistentVolume.
func (s Settings) OnOtherNode(pv *corev1.PersistentVolume, node string, local *csi.Topology) bool {
	// The topology alone isn't conclusive, because an update of the driver may change its keys.
	if node == "" || s.MadeOn(pv, node) {
		return false
	}
	accessible, err := topology.Accessible(pv.Spec.NodeAffinity, local)
	return err == nil && !accessible
}

// MadeOn reports whether the sidecar on that node provisioned pv.
func (s Settings) MadeOn(pv *corev1.PersistentVolume, node string) bool {
	return node != "" && nodelocal.ProvisionedOn(pv, s.Driver) == node
}
