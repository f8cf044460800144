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

// Volume is a volume of the driver, with what tells whose data may be in it.
type Volume struct {
	// Name is that of its PersistentVolume. Handle is empty until the driver has returned it.
	Name, Handle string
	// Claim is the claim that it is or was for; zero for none.
	Claim types.NamespacedName
	// Class is its StorageClass, and PV its PersistentVolume; nil if they do not exist. Read-only.
	Class *storagev1.StorageClass
	PV    *corev1.PersistentVolume
	// Delayed reports that PV waits for its delete delay.
	Delayed bool
	// Directory is that of PV, or the one that the request asks for. lookup.Reader.VolumeOf sets it.
	Directory directory.Directory
}

// SharesData reports whether deleting v may erase the data of other: they have the same handle, or other may have the
// directory that v deletes.
func (v Volume) SharesData(other Volume) bool {
	sameHandle := v.Handle != "" && v.Handle == other.Handle
	return sameHandle || v.Directory.MayErase(other.Directory)
}

// CheckUnused is the check before DeleteVolume for a volume that has no PersistentVolume. It returns an error if one of
// the others may need its data. They may include volumes that have nothing to do with it.
//
// The error is ErrVolumeInUse if its handle or its directory is another one's for certain. After any other error the
// deletion waits. The controllers do not ask about a volume that has a PersistentVolume; for that, see RetainedError.
func CheckUnused(doomed Volume, others []Volume) (wait error) {
	if doomed.PV != nil {
		return checkSavedUnused(doomed, others)
	}
	for _, other := range others {
		switch {
		case !doomed.SharesData(other):
		case doomed.Handle == other.Handle:
			return InUseBy(other.Name, doomed.Handle)
		case other.PV != nil && doomed.Directory.Erases(other.Directory):
			return fmt.Errorf("%w: %q has the directory of PersistentVolume %s", ErrVolumeInUse, doomed.Handle, other.Name)
		default:
			wait = fmt.Errorf("volume %q may have the same directory as PersistentVolume %s and is not deleted before that one is",
				doomed.Handle, other.Name)
		}
	}
	return wait
}

// OnOtherNode reports whether pv belongs to another node in node deployment, where drivers may use the same handle on
// each node. local is the topology of node; nil if unknown. Topology alone does not tell: an update of the driver may
// change its keys. It does not translate an in-tree PersistentVolume; lookup.Reader.OnOtherNode does.
func (s Settings) OnOtherNode(pv *corev1.PersistentVolume, node string, local *csi.Topology) bool {
	if node == "" || s.MadeOn(pv, node) {
		return false
	}
	accessible, err := topology.Accessible(pv.Spec.NodeAffinity, local)
	return err == nil && !accessible
}

// MadeOn reports whether the instance of that node has provisioned pv.
func (s Settings) MadeOn(pv *corev1.PersistentVolume, node string) bool {
	return node != "" && nodelocal.ProvisionedOn(pv, s.Driver) == node
}
