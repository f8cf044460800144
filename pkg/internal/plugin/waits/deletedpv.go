package waits

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// NoAttach says what a Terminating PersistentVolume means for its application, without a final period.
const NoAttach = "Running pods keep working, but if the driver attaches volumes, the next attach fails"

// IsDeletedInUse reports whether the PersistentVolume, which may be nil, was deleted while a PVC is bound to it.
func IsDeletedInUse(pv *corev1.PersistentVolume) bool {
	return pv != nil && pv.DeletionTimestamp != nil && pv.Status.Phase == corev1.VolumeBound && pv.Spec.ClaimRef != nil
}

// deletedInUse describes such a PersistentVolume in a clause without a subject. The obvious way to
// end its wait is to delete the PVC, so the consequence is in the same sentence.
func deletedInUse(pv *corev1.PersistentVolume) string {
	cause := fmt.Sprintf("was deleted, and stays while PVC %s exists", Quote(guard.ClaimOf(pv).String()))
	if hazard := retention.RepairHazard(pv, nil); hazard != "" {
		return cause + ". " + NoAttach + ". " + hazard
	}
	if retention.IsStandIn(pv) {
		return cause + ". " + retention.StandInWarning
	}
	cause += "; once that PVC is gone, " + onRelease(pv).Text + ". " + NoAttach
	if guard.Retains(pv) {
		return cause
	}
	return cause + ". To keep the data, first run " + hint.Command(remedy.Retain(pv.Name))
}

// repair is the step that follows Retain for a PersistentVolume that IsDeletedInUse.
type repair int

const (
	// noRepair: the cause already says what to do, or nothing can be done.
	noRepair repair = iota
	unknownRepair
	// rescueClaim: the PVC was deleted too.
	rescueClaim
	// saveManifest: the volume keeps working, and recreating its PersistentVolume could do harm.
	saveManifest
	removeFinalizer
	recreateVolume
)

// juiceFS loses its mount Secret with the PersistentVolume that owns it.
const juiceFS = "csi.juicefs.com"

func (c *Cluster) repairOf(pv *corev1.PersistentVolume) repair {
	if retention.MayBeCollected(pv, nil) || c.Loss(pv) != "" {
		return noRepair
	}

	claim, isMissing := c.claim(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
	if claim == nil && !isMissing {
		return unknownRepair
	}
	isClaimDeleted := isMissing || claim.UID != pv.Spec.ClaimRef.UID || claim.DeletionTimestamp != nil || c.namespaceDeletion(claim).Cause != ""
	hasUnknownFinalizer := len(undo.UnknownFinalizers(pv)) > 0
	// local-static-provisioner can take the name while the PersistentVolume is missing, and wipe the disk.
	isRiskyToRecreate := pv.Spec.Local != nil || (pv.Spec.CSI != nil && pv.Spec.CSI.Driver == juiceFS)

	switch {
	case isClaimDeleted && retention.IsStandIn(pv):
		return noRepair
	case isClaimDeleted:
		return rescueClaim
	case retention.RepairHazard(pv, nil) != "":
		return noRepair
	case isRiskyToRecreate, hasUnknownFinalizer && c.neverAttaches(pv):
		return saveManifest
	case hasUnknownFinalizer:
		return removeFinalizer
	}
	return recreateVolume
}

const (
	// leftOpenByRetain completes a sentence about a volume that is never attached.
	leftOpenByRetain = "even with Retain, the PersistentVolume goes with its PVC, so a reinstall gets an empty volume. " +
		"Karpenter also adds no node for the pods of such a PVC"
	pauseOperators = "briefly Lost, so first pause any operator that replaces Lost PVCs"
)

// Repair returns the step that follows Retain for such a PersistentVolume, or "" if there is none.
func (c *Cluster) Repair(pv *corev1.PersistentVolume) string {
	undelete := hint.Command(remedy.UndeleteVolumes(pv.Name))
	recreate := "The PersistentVolume can be recreated without a restart. The PVC is then " + pauseOperators + ". Then run " + undelete
	const keepsWorking = "This volume is never attached, so new pods can use it too. But " + leftOpenByRetain + ". "

	switch c.repairOf(pv) {
	case noRepair:
	case unknownRepair:
		return "The next step is unknown, because the PVC cannot be read."
	case rescueClaim:
		return "The PVC was deleted too. Before its pods stop, follow the instructions of " + undelete
	case saveManifest:
		return keepsWorking + "Recreating this PersistentVolume now is not safe. Once it has Retain, save its manifest, " +
			"from which you can create it again after the PVC is gone: " + hint.Command("kubectl get pv "+pv.Name+" -o yaml")
	case removeFinalizer:
		return "The PersistentVolume cannot be recreated while it has the finalizer " + Enumerate(undo.UnknownFinalizers(pv), ", ") +
			". Remove that only if its controller allows it, and run this command again."
	case recreateVolume:
		if c.neverAttaches(pv) {
			return keepsWorking + recreate
		}
		return recreate
	}
	return ""
}

// KeepsWorking reports whether the PersistentVolume was deleted under its PVC, but neither its pods
// nor its data are in danger. It then gets a warning, and doesn't count as stuck.
func (c *Cluster) KeepsWorking(pv *corev1.PersistentVolume) bool {
	if !IsDeletedInUse(pv) || !guard.Retains(pv) {
		return false
	}
	keepsData := retention.RepairHazard(pv, nil) == "" && !retention.IsStandIn(pv)
	return keepsData && c.neverAttaches(pv) && c.Loss(pv) == ""
}

// maxRecreated limits the PersistentVolumes in one command, so that it can be pasted, and ends in time.
const maxRecreated = 50

// deletedInUseWarnings returns the warnings about the PersistentVolumes that were deleted under their
// PVCs. Somebody may have deleted all of them at once, so they share one command.
func (c *Cluster) deletedInUseWarnings(namespace, driver string) (warnings []string) {
	var recreatable, others []string
	for _, pv := range c.PVs {
		if !IsDeletedInUse(pv) {
			continue
		}
		inNamespace := namespace == "" || namespace == pv.Spec.ClaimRef.Namespace
		ofDriver := driver == "" || driver == locate.VolumeDriver(pv)
		if !inNamespace || !ofDriver {
			continue
		}

		if step := c.repairOf(pv); step == recreateVolume {
			recreatable = append(recreatable, pv.Name)
		} else if step == saveManifest && c.KeepsWorking(pv) { // It doesn't count as stuck, so nothing else would show it.
			others = append(others, pv.Name)
		}
	}

	if len(recreatable) > 0 {
		warnings = append(warnings, offerToRecreate(recreatable))
	}
	if len(others) > 0 {
		warnings = append(warnings, fmt.Sprintf("PersistentVolume %s was deleted while its PVC exists. Pods keep working, but %s. For the next step, run %s",
			Enumerate(others, ", "), leftOpenByRetain, hint.Plugin("explain pv/"+slices.Min(others))))
	}
	return warnings
}

func offerToRecreate(pvNames []string) string {
	slices.Sort(pvNames)
	state := "PersistentVolume " + pvNames[0] + " was deleted while its PVC exists"
	objects := "it"
	if len(pvNames) > 1 {
		state = fmt.Sprintf("%d PersistentVolumes were deleted while their PVCs exist", len(pvNames))
		objects = "them"
	}
	if len(pvNames) > maxRecreated {
		objects = fmt.Sprintf("the first %d, and this warning then names the next ones", maxRecreated)
	}

	command := remedy.UndeleteVolumes(pvNames[:min(len(pvNames), maxRecreated)]...)
	return fmt.Sprintf("%s. If that was an accident, the following command sets the reclaim policy Retain, without which "+
		"the data goes with the PVC, and recreates %s. Each PVC is then %s: %s", state, objects, pauseOperators, hint.Command(command))
}

func (c *Cluster) neverAttaches(pv *corev1.PersistentVolume) bool {
	if pv.Spec.CSI == nil {
		return pv.Spec.Local != nil || pv.Spec.HostPath != nil || pv.Spec.NFS != nil
	}
	if pv.Spec.CSI.Driver == juiceFS {
		return true
	}
	driver := c.CSIDrivers.seen()[pv.Spec.CSI.Driver]
	return driver != nil && !ptr.Deref(driver.Spec.AttachRequired, true)
}

// CreatedAt returns when the volume got its first PersistentVolume. Users take the newest volume for the empty one, so a
// recreated PersistentVolume must not look new.
func CreatedAt(pv *corev1.PersistentVolume) time.Time {
	first, err := time.Parse(time.RFC3339, pv.Annotations[wellknown.AnnFirstCreated])
	if err == nil && first.Before(pv.CreationTimestamp.Time) {
		return first.UTC()
	}
	return pv.CreationTimestamp.UTC()
}
