package deleted

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
)

// ifRecreatedEarlier follows the statement that a PersistentVolume is missing, which a killed undelete can have caused.
const ifRecreatedEarlier = "If an earlier undelete has printed its manifest, create it from that. " +
	"Otherwise, only the storage system or a backup can still have the data"

// lacksPV reports whether the claim, which may be nil, names a PersistentVolume that doesn't exist.
func (s *snapshot) lacksPV(claim *corev1.PersistentVolumeClaim) bool {
	if claim == nil || claim.Spec.VolumeName == "" || s.volumeOf(claim) != nil {
		return false
	}
	return !slices.ContainsFunc(s.pvs, func(pv *corev1.PersistentVolume) bool { return pv.Name == claim.Spec.VolumeName })
}

// volumeNotes returns a note for each claim of the namespace whose PersistentVolume is missing or deleted, although no list
// of deleted claims shows that. namespace is "" for all. A missing one is left out for the claims that the output reports anyway.
func (s *snapshot) volumeNotes(namespace string, reported ...string) (notes []string) {
	for key, claim := range s.claims {
		// Any other claim may have got a new volume after the PersistentVolumes were listed.
		isBroken := claim.Status.Phase == corev1.ClaimLost || s.isDeleted(claim)
		switch v := s.volumeOf(claim); {
		case namespace != "" && key.Namespace != namespace:
		case isBroken && s.lacksPV(claim) && !slices.Contains(reported, key.Name):
			notes = append(notes, fmt.Sprintf("PersistentVolume %s of PVC %s is missing. %s.", claim.Spec.VolumeName, key, ifRecreatedEarlier))
		case v == nil, v.state != inUse, v.pv.DeletionTimestamp == nil:
		case v.repairHazard() != "":
			notes = append(notes, v.copyWarning()+".")
		default:
			notes = append(notes, v.deletedInUseNote())
		}
	}
	slices.Sort(notes)
	return notes
}

// deletedInUseNote is about a Terminating PersistentVolume whose claim was not deleted.
func (v *volume) deletedInUseNote() string {
	fate := "The data is erased with the PVC. To keep the data, run: " + hint.Command(remedy.Retain(v.pv.Name))
	if retention.IsStandIn(v.pv) {
		fate = retention.StandInWarning + "."
	} else if guard.Retains(v.pv) {
		fate = "The PersistentVolume disappears with the PVC, and Retain then keeps the data in the storage system."
	}
	// The last step is no command to paste, because the PVC may have nothing to do with the rescue at hand.
	return fmt.Sprintf("PersistentVolume %s of PVC %s is Terminating. %s. %s The command explain pv/%[1]s shows how to replace the PersistentVolume.",
		v.pv.Name, v.claim, waits.NoAttach, fate)
}
