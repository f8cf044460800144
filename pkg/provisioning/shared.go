package provisioning

import (
	"errors"
	"fmt"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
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

// NamesClaim reports whether the handle contains the name of the claim, outside the name of the volume.
func (v Volume) NamesClaim() bool {
	return v.Claim.Name != "" && strings.Contains(v.Handle, v.Claim.Name) &&
		strings.Contains(strings.ReplaceAll(v.Handle, v.Name, "\x00"), v.Claim.Name)
}

// SharesData reports whether deleting v may erase the data of other: they have the same handle, or the same directory.
// Unless both directories are known, that is guessed from a class that names the directory after the claim. The guess
// is narrow on purpose: most drivers give a claim that is created again a volume of its own, and the deletion of the
// old one must not wait.
func (v Volume) SharesData(other Volume) bool {
	switch {
	case v.Handle != "" && v.Handle == other.Handle, v.Directory.Same(other.Directory):
		return true
	case v.Directory.Differs(other.Directory), v.Claim.Name == "", v.Claim != other.Claim:
		return false
	}
	classMayTell := directory.MayFollowClaimName(v.classAtCreation()) || directory.MayFollowClaimName(other.classAtCreation())
	return classMayTell && v.mayBeNamedAfterClaim() && other.mayBeNamedAfterClaim()
}

// mayBeNamedAfterClaim reports whether the handle leaves it possible that the directory has the name of the claim.
func (v Volume) mayBeNamedAfterClaim() bool {
	beingCreated := v.Handle == "" && v.PV == nil
	return beingCreated || v.NamesClaim() || directory.HiddenBehindHandle(v.Handle, v.classAtCreation())
}

func (v Volume) classAtCreation() *storagev1.StorageClass { return directory.ClassOf(v.PV, v.Class) }

// CheckUnused is a part of the check before every DeleteVolume. It returns an error if one of the others may need the data of
// the doomed volume. They may include that volume itself, and volumes that have nothing to do with it.
//
// The error is a *RetainedError if the volume has a PersistentVolume that must go without it, and ErrVolumeInUse if it
// has none and its handle or its known directory is another one's. After any other error the deletion waits.
func CheckUnused(doomed Volume, others []Volume) (wait error) {
	var retained error
	for _, other := range others {
		if !doomed.SharesData(other) || doomed.PV != nil && other.PV != nil && doomed.PV.UID == other.PV.UID {
			continue
		}
		sameHandle := doomed.Handle == other.Handle
		switch {
		case doomed.PV == nil && sameHandle:
			return InUseBy(other.Name, doomed.Handle)
		case doomed.PV == nil && other.PV != nil && doomed.Directory.Same(other.Directory):
			return fmt.Errorf("%w: %q has the directory of PersistentVolume %s", ErrVolumeInUse, doomed.Handle, other.Name)
		case doomed.PV != nil && other.isRetained() && sameHandle:
			return &RetainedError{handle: doomed.Handle, pv: other.Name}
		case doomed.PV != nil && other.isRetained():
			retained = &RetainedError{handle: doomed.Handle, pv: other.Name, samePlace: true}
		case doomed.PV == nil, other.PV == nil, !volume.ShouldDelete(other.PV):
			wait = errors.New(sharing(doomed.Handle, other.Name, !sameHandle) + " and is not deleted before that one is")
		case other.Delayed && wait == nil:
			wait = fmt.Errorf("%s, which %w", sharing(doomed.Handle, other.Name, !sameHandle), ErrDelayed)
		}
	}
	if retained != nil {
		return retained
	}
	return wait
}

func (v Volume) isRetained() bool {
	return v.PV != nil && v.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

// sharing says that the volume with the handle has the data of a PersistentVolume.
func sharing(handle, pv string, samePlace bool) string {
	if samePlace {
		return fmt.Sprintf("volume %q may have the same directory as PersistentVolume %s", handle, pv)
	}
	return fmt.Sprintf("volume %q is also the volume of PersistentVolume %s", handle, pv)
}

// RetainedError means that another PersistentVolume with the reclaim policy Retain has the volume. That policy decides
// about the data, so the released PersistentVolume is removed without DeleteVolume. If it waited instead, it would
// delete the volume as soon as the other one is removed.
type RetainedError struct {
	handle, pv string
	samePlace  bool
}

func (e *RetainedError) Error() string {
	return sharing(e.handle, e.pv, e.samePlace) + ", whose reclaim policy is Retain"
}

// SamePlace reports that the other PersistentVolume has another handle, so that none will have this one.
func (e *RetainedError) SamePlace() bool { return e.samePlace }

// OnOtherNode reports whether pv belongs to another node in node deployment, where drivers may use the same handle on
// each node. local is the topology of node; nil if unknown. Topology alone does not tell: an update of the driver may
// change its keys.
func (s Settings) OnOtherNode(pv *corev1.PersistentVolume, node string, local *csi.Topology) bool {
	if node == "" || s.MadeOn(pv, node) {
		return false
	}
	accessible, err := topology.Accessible(pv.Spec.NodeAffinity, local)
	return err == nil && !accessible
}

// MadeOn reports whether the instance of that node has provisioned pv. Its identity is <time>-<number>-<driver>-<node>.
func (s Settings) MadeOn(pv *corev1.PersistentVolume, node string) bool {
	if pv.Spec.CSI == nil {
		return false
	}
	parts := strings.SplitN(pv.Spec.CSI.VolumeAttributes[wellknown.AttributeIdentity], "-", 3)
	return len(parts) == 3 && parts[2] == s.Driver+"-"+node
}
