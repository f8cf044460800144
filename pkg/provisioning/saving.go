package provisioning

import (
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/intree"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Instance tells the PersistentVolumes of this process from those of other drivers and nodes.
type Instance struct {
	Settings Settings
	// Translator is nil if the driver replaces no in-tree plugin.
	Translator Translator
	// Node is empty in central mode. Topology is that of the node; nil if unknown.
	Node     string
	Topology *csi.Topology
}

func (i Instance) handleOf(pv *corev1.PersistentVolume) string {
	return HandleOf(i.Settings.Driver, i.Translator)(pv)
}

func (i Instance) onOtherNode(pv *corev1.PersistentVolume) bool {
	return intree.OnOtherNode(i.Settings, i.Translator, pv, i.Node, i.Topology)
}

// Owns reports whether pv, which may be nil, has a volume of this driver that is not on another node.
func (i Instance) Owns(pv *corev1.PersistentVolume) bool {
	return pv != nil && i.handleOf(pv) != "" && !i.onOtherNode(pv)
}

// EndsOperation reports whether pv, which has the name of an operation's volume, ends it. Its claimRef does not matter:
// tools move volumes between claims. pv and claim are nil if they do not exist.
func (i Instance) EndsOperation(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	return i.Owns(pv) && (IsOrphaned(claim) || !isStranded(pv))
}

// CompareExisting decides about the volume of pv, which cannot be saved because live has its name. It returns PVExists
// if live stands for pv. Only VolumeExtra leads to a deletion, and needs proof that live has another volume.
func (i Instance) CompareExisting(pv, live *corev1.PersistentVolume, orphaned bool) Input {
	handle := i.handleOf(pv)
	liveHandle := i.handleOf(live)
	sameClaim := i.Settings.IsVolumeOf(live, pv.Spec.ClaimRef.UID, "", i.Translator)
	deleted := live.DeletionTimestamp != nil
	// An in-tree source may not keep the handle as the driver has returned it.
	isInTree := live.Spec.CSI == nil || pv.Spec.CSI == nil
	sameVolume := liveHandle == handle || (sameClaim && isInTree)

	wait := fmt.Errorf("PersistentVolume %s exists and is for another volume, or is being deleted", pv.Name)
	switch {
	case liveHandle == "" && !sameClaim:
		// Another driver has the name, which says nothing about this volume.
	case i.onOtherNode(live) && isAccessible(pv, i.Topology):
		// Each node has its own volume, even if their handles are equal.
		return VolumeExtra{fmt.Errorf("%w: PersistentVolume %s is on another node", ErrExtraVolume, pv.Name)}
	case sameVolume && sameClaim && !deleted:
		// An earlier request or another process has saved this very volume.
		return PVExists{Name: pv.Name}
	case sameVolume && sameClaim && !orphaned && isStranded(live):
		// The claim needs a new PersistentVolume, which can be saved once this one is gone.
		wait = fmt.Errorf("PersistentVolume %s is being deleted and its volume is not", pv.Name)
	case sameVolume:
		// The volume may have somebody's data, so its existing PersistentVolume decides about it.
		return VolumeInUse{Err: fmt.Errorf("%w: PersistentVolume %s is being deleted or for another PVC", ErrVolumeInUse, pv.Name)}
	case orphaned:
		// Without a claim, nothing proves that this volume was never used, so it is only reported.
		const cause = "its handle is %q, and a PersistentVolume with its name has another volume"
		return Abandoned{Reason: ReportFailed, Cause: fmt.Sprintf(cause, handle)}
	case sameClaim && !deleted:
		// The claim has another volume, so nobody can have written to this one.
		return VolumeExtra{fmt.Errorf("%w: PersistentVolume %s has the handle %q, not %q", ErrExtraVolume, pv.Name, liveHandle, handle)}
	}
	return PVRefused{Err: wait, Orphaned: orphaned}
}

// isAccessible reports whether the node with that topology is known to reach the volume.
func isAccessible(pv *corev1.PersistentVolume, node *csi.Topology) bool {
	accessible, err := topology.Accessible(pv.Spec.NodeAffinity, node)
	return err == nil && accessible
}

// isStranded reports whether a volume loses its PersistentVolume although nobody has retained it. Its claim needs
// another one.
func isStranded(pv *corev1.PersistentVolume) bool {
	return volume.DeletedWithoutVolume(pv) && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
}

// IsOrphaned reports whether the claim, which is nil if it is gone, has no use for the PersistentVolume. One that is
// bound to it has, unless another provisioner may have served it.
func (s Unsaved) IsOrphaned(claim *corev1.PersistentVolumeClaim) bool {
	boundToIt := claim != nil && claim.DeletionTimestamp == nil && claim.Spec.VolumeName == s.PV.Name
	return IsOrphaned(claim) && (!boundToIt || s.Progress.Unattended)
}

// ToSave returns the PersistentVolume to create: PV, or a copy with Retain.
func (s Unsaved) ToSave(orphaned bool) *corev1.PersistentVolume {
	if !s.Retains(orphaned) {
		return s.PV
	}
	pv := s.PV.DeepCopy()
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	pv.Finalizers = slices.DeleteFunc(pv.Finalizers, func(f string) bool { return f == wellknown.FinalizerPV })
	return pv
}

// IsUnwanted reports whether the PersistentVolume would be deleted at once with its volume. claim is from the API
// server; nil if it is gone.
func (s Unsaved) IsUnwanted(claim *corev1.PersistentVolumeClaim) bool {
	return s.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete &&
		(claim == nil || claim.DeletionTimestamp != nil)
}
