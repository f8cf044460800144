package provisioning

import (
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Instance describes this sidecar process, in order to distinguish its PersistentVolumes from those
// of other drivers and other nodes.
type Instance struct {
	Settings Settings
	// Translator is nil if the driver replaces no in-tree plugin.
	Translator Translator
	// Node is the node of this process with --node-deployment, and is otherwise empty.
	Node string
	// Topology is the topology of Node, or nil if it is unknown.
	Topology *csi.Topology
}

func (i Instance) handleOf(pv *corev1.PersistentVolume) string {
	return HandleOf(i.Settings.Driver, i.Translator)(pv)
}

func (i Instance) onOtherNode(pv *corev1.PersistentVolume) bool {
	return OnOtherNodeOnceTranslated(i.Settings, i.Translator, pv, i.Node, i.Topology)
}

// Owns reports whether pv, which may be nil, has a volume of this driver that isn't on another node.
func (i Instance) Owns(pv *corev1.PersistentVolume) bool {
	return pv != nil && i.handleOf(pv) != "" && !i.onOtherNode(pv)
}

// EndsOperation reports whether pv makes further CreateVolume calls for the claim unnecessary. pv is
// the PersistentVolume with the name of the requested volume. Its claimRef does not matter, because
// tools move volumes between claims. However, if pv has the reclaim policy Delete and is being deleted
// without its volume, a waiting claim still needs a new PersistentVolume. pv and claim are nil if
// they do not exist.
func (i Instance) EndsOperation(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	return i.Owns(pv) && (IsOrphaned(claim) || !needsReplacement(pv))
}

// CompareExisting decides what happens to a new volume whose PersistentVolume, pv, cannot be saved
// because a PersistentVolume with that name exists. orphaned reports that the claim no longer needs
// the volume. The result is an input for the state machine. Only VolumeExtra leads to the deletion
// of the new volume, so that result requires proof that existing has a different volume.
func (i Instance) CompareExisting(pv, existing *corev1.PersistentVolume, orphaned bool) Input {
	handle := i.handleOf(pv)
	existingHandle := i.handleOf(existing)
	sameClaim := i.Settings.IsVolumeOf(existing, pv.Spec.ClaimRef.UID, "", i.Translator) // "" matches any handle.
	isTerminating := existing.DeletionTimestamp != nil

	// An in-tree source may not preserve the driver's handle. With such a source, two
	// PersistentVolumes of the same claim are assumed to have the same volume.
	isInTree := existing.Spec.CSI == nil || pv.Spec.CSI == nil
	sameVolume := existingHandle == handle || (sameClaim && isInTree)

	waitErr := fmt.Errorf("PersistentVolume %s exists and is for another volume, or is being deleted", pv.Name)
	switch {
	case existingHandle == "" && !sameClaim:
		// The name is taken by a volume of another driver. Wait, because that says nothing about the
		// new volume.
	case i.onOtherNode(existing) && isAccessible(pv, i.Topology):
		// With --node-deployment, each node has its own volume even if the handles are equal.
		// Another node has saved its volume first, so the volume on this node is not needed.
		return VolumeExtra{fmt.Errorf("%w: PersistentVolume %s is on another node", ErrExtraVolume, pv.Name)}
	case sameVolume && sameClaim && !isTerminating:
		// An earlier attempt or another process has already saved this volume.
		return PVExists{Name: pv.Name}
	case sameVolume && sameClaim && !orphaned && needsReplacement(existing):
		// The claim needs a new PersistentVolume, which can be saved once the existing one is gone.
		waitErr = fmt.Errorf("PersistentVolume %s is being deleted and its volume is not", pv.Name)
	case sameVolume:
		// The volume may have somebody's data, so it is left to the existing PersistentVolume.
		return VolumeInUse{
			Err: fmt.Errorf("%w: PersistentVolume %s is being deleted or for another PVC", ErrVolumeInUse, pv.Name),
		}
	case orphaned:
		// Without a waiting claim, nothing proves that the new volume was never used. The volume is
		// kept, and the administrator is asked to look for it.
		const cause = "its handle is %q, and a PersistentVolume with its name has another volume"
		return Abandoned{Reason: ReportFailed, Cause: fmt.Sprintf(cause, handle)}
	case sameClaim && !isTerminating:
		// The claim has another volume, so nobody can have written to the new volume.
		return VolumeExtra{fmt.Errorf("%w: PersistentVolume %s has the handle %q, not %q",
			ErrExtraVolume, pv.Name, existingHandle, handle)}
	}
	return PVRefused{Err: waitErr, Orphaned: orphaned}
}

// isAccessible reports whether the node affinity of pv allows a node with that topology. It is also
// true if pv has no node affinity, or if the topology is nil.
func isAccessible(pv *corev1.PersistentVolume, node *csi.Topology) bool {
	accessible, err := topology.Accessible(pv.Spec.NodeAffinity, node)
	return err == nil && accessible
}

// needsReplacement reports whether pv is being deleted without its volume, even though its reclaim
// policy is Delete. Its claim then needs a new PersistentVolume.
func needsReplacement(pv *corev1.PersistentVolume) bool {
	return volume.DeletedWithoutVolume(pv) &&
		pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
}

// IsOrphaned reports whether the claim no longer needs the unsaved PersistentVolume. claim is nil if
// it is gone. A claim that is already bound to the name of s.PV still needs that PersistentVolume,
// unless another provisioner may have served the claim (Progress.Unattended).
func (s Unsaved) IsOrphaned(claim *corev1.PersistentVolumeClaim) bool {
	isBoundToPV := claim != nil && claim.DeletionTimestamp == nil && claim.Spec.VolumeName == s.PV.Name
	return IsOrphaned(claim) && (!isBoundToPV || s.Progress.Unattended)
}

// ToSave returns s.PV or, if Retains reports true, a copy with the reclaim policy Retain.
func (s Unsaved) ToSave(orphaned bool) *corev1.PersistentVolume {
	if !s.Retains(orphaned) {
		return s.PV
	}

	pv := s.PV.DeepCopy()
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	pv.Finalizers = slices.DeleteFunc(pv.Finalizers, func(f string) bool { return f == wellknown.FinalizerPV })
	return pv
}

// IsUnwanted reports whether saving the PersistentVolume would only lead to its deletion, along
// with its volume. claim must come from the API server, and is nil if it is gone.
func (s Unsaved) IsUnwanted(claim *corev1.PersistentVolumeClaim) bool {
	return s.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete &&
		(claim == nil || claim.DeletionTimestamp != nil)
}
