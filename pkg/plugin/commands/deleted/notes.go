package deleted

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file has the notes that both commands print below their results.

// ifRecreatedEarlier follows the statement that a PV is missing. An undelete that was killed while
// it recreated the PV can have caused that.
const ifRecreatedEarlier = "If an earlier undelete has printed its manifest, create it from that. " +
	"Otherwise, only the storage system or a backup can still have the data"

// brokenPVNotes returns a note for each claim in the namespace ("" for all) whose PV is missing or
// Terminating, because the list of deleted claims doesn't show those. A missing PV isn't noted for
// the claims in alreadyReported.
func (s *clusterState) brokenPVNotes(namespace string, alreadyReported ...string) []string {
	var notes []string
	for key, claim := range s.claims {
		if namespace != "" && key.Namespace != namespace {
			continue
		}

		// Any other claim may have got a new PV after the PVs were listed.
		isLostOrDeleted := claim.Status.Phase == corev1.ClaimLost || s.isDeleted(claim)
		if isLostOrDeleted && s.lacksPV(claim) && !slices.Contains(alreadyReported, key.Name) {
			notes = append(notes, fmt.Sprintf("PersistentVolume %s of PVC %s is missing. %s.",
				claim.Spec.VolumeName, key, ifRecreatedEarlier))
			continue
		}

		if v := s.volumeOf(claim); v != nil && v.state == inUse && v.pv.DeletionTimestamp != nil {
			notes = append(notes, v.deletedInUseNote())
		}
	}
	slices.Sort(notes)
	return notes
}

// lacksPV reports whether the claim names a PV that doesn't exist. It is false for nil.
func (s *clusterState) lacksPV(claim *corev1.PersistentVolumeClaim) bool {
	if claim == nil || claim.Spec.VolumeName == "" || s.volumeOf(claim) != nil {
		return false
	}
	return !s.hasPV(claim.Spec.VolumeName)
}

// deletedInUseNote returns the note about a Terminating PV whose claim was not deleted.
func (v *volume) deletedInUseNote() string {
	if v.repairHazard() != "" {
		return v.copyWarning() + "."
	}

	var consequence string
	switch {
	case v.isVirtual():
		consequence = retention.StandInWarning + "."
	case deleteguard.Retains(v.pv):
		consequence = "The PersistentVolume disappears with the PVC, and Retain then keeps the data in the storage system."
	default:
		consequence = "The data is erased with the PVC. To keep the data, run: " + hint.Command(remedy.Retain(v.pv.Name))
	}

	// The last sentence has no command to paste, because the claim may have nothing to do with the
	// rescue at hand.
	return fmt.Sprintf("PersistentVolume %s of PVC %s is Terminating. %s. %s "+
		"The command explain pv/%[1]s shows how to replace the PersistentVolume.",
		v.pv.Name, v.claimKey, waits.NoAttach, consequence)
}

// nodeLossNote says that the volume's node is gone, and how to go on. It returns "" if the node
// isn't gone, or if the deletion of the volume has begun anyway.
func (v *volume) nodeLossNote() string {
	if v.nodeLoss == "" || v.deletionBegun() {
		return ""
	}
	return v.nodeLoss + ". " + undo.IfNodeReturns(v.pv) + "."
}

// sidecarNote warns that the volume's delete delay or Retain may not be honored. It returns "" if
// there is no reason to doubt that.
func (v *volume) sidecarNote() string {
	switch {
	case v.needsCopy():
		return v.copyWarning() + "."
	case v.driver.serving.IsOurs(), v.driver.notCSI, deleteguard.Retains(v.pv):
		return ""
	case v.driver.serving.IsOriginal():
		return "external-provisioner serves driver " + v.driver.name + ", and ignores delete delays."
	default:
		return "No Lease shows that csi-provisioner serves driver " + v.driver.name +
			". external-provisioner would ignore delete delays."
	}
}
