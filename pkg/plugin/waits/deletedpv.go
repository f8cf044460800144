package waits

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file explains a PersistentVolume that was deleted while its PVC is still bound to it. Such a
// PersistentVolume stays Terminating while the PVC exists. Keeping its data takes at least the
// reclaim policy Retain, and only recreating the object undoes the deletion.

// NoAttach says what a Terminating PersistentVolume means for its application, without a final
// period.
const NoAttach = "Running pods keep working, but if the driver attaches volumes, the next attach fails"

const (
	// retainIsNotEnough says what remains wrong with a volume that is never attached and has Retain.
	retainIsNotEnough = "even with Retain, the PersistentVolume goes with its PVC, " +
		"so a reinstall gets an empty volume. Karpenter also adds no node for the pods of such a PVC"
	// brieflyLost says what happens to a PVC while its PersistentVolume is being recreated.
	brieflyLost = "briefly Lost, so first pause any operator that replaces Lost PVCs"
)

// juiceFSDriver is a driver that loses its mount Secret with the PersistentVolume that owns the
// Secret.
const juiceFSDriver = "csi.juicefs.com"

// IsDeletedInUse reports whether the PersistentVolume, which may be nil, was deleted while a PVC is
// bound to it.
func IsDeletedInUse(pv *corev1.PersistentVolume) bool {
	return pv != nil && pv.DeletionTimestamp != nil && pv.Status.Phase == corev1.VolumeBound && pv.Spec.ClaimRef != nil
}

// describeDeletedInUse describes a PersistentVolume for which IsDeletedInUse is true, in a clause
// without a subject.
func describeDeletedInUse(pv *corev1.PersistentVolume) string {
	cause := fmt.Sprintf("was deleted, and stays while PVC %s exists", Quote(deleteguard.ClaimOf(pv).String()))
	if hazard := retention.RepairHazard(pv, nil); hazard != "" {
		return cause + ". " + NoAttach + ". " + hazard
	}
	if retention.IsStandIn(pv) {
		return cause + ". " + retention.StandInWarning
	}

	// The obvious way to end the wait is to delete the PVC, so the consequence is in the same
	// sentence.
	cause += "; once that PVC is gone, " + describeRelease(pv) + ". " + NoAttach
	if deleteguard.Retains(pv) {
		return cause
	}
	return cause + ". To keep the data, first run " + hint.Command(remedy.Retain(pv.Name))
}

// KeepsWorking reports whether the PersistentVolume was deleted while in use, but neither its pods
// nor its data are in danger. It then gets a warning, and doesn't count as stuck.
func (c *Cluster) KeepsWorking(pv *corev1.PersistentVolume) bool {
	if !IsDeletedInUse(pv) || !deleteguard.Retains(pv) {
		return false
	}
	keepsData := retention.RepairHazard(pv, nil) == "" && !retention.IsStandIn(pv)
	return keepsData && c.isNeverAttached(pv) && c.Loss(pv) == ""
}

// repairStep is what the user should do after setting Retain on a PersistentVolume that was deleted
// while in use.
type repairStep int

const (
	// noRepair means that the cause already says what to do, or that nothing can be done.
	noRepair repairStep = iota
	// unknownRepair means that the step depends on a PVC that cannot be read.
	unknownRepair
	// rescueClaim means that the PVC was deleted too, and has to be restored before its pods stop.
	rescueClaim
	// saveManifest means that the volume keeps working, and recreating its PersistentVolume could
	// do harm.
	saveManifest
	// removeFinalizer means that an unknown finalizer keeps the PersistentVolume from being
	// recreated.
	removeFinalizer
	// recreateVolume means that the command undelete can recreate the PersistentVolume.
	recreateVolume
)

// Repair says what to do after setting Retain on a PersistentVolume for which IsDeletedInUse is true.
// It returns "" if there is no further step.
func (c *Cluster) Repair(pv *corev1.PersistentVolume) string {
	const keepsWorking = "This volume is never attached, so new pods can use it too. But " + retainIsNotEnough + ". "
	undelete := hint.Command(remedy.UndeleteVolumes(pv.Name))

	switch c.chooseRepair(pv) {
	case noRepair:
		return ""
	case unknownRepair:
		return "The next step is unknown, because the PVC cannot be read."
	case rescueClaim:
		return "The PVC was deleted too. Before its pods stop, follow the instructions of " + undelete
	case saveManifest:
		return keepsWorking + "Recreating this PersistentVolume now is not safe. " +
			"Once it has Retain, save its manifest, from which you can create it again after the PVC is gone: " +
			showManifest(pv)
	case removeFinalizer:
		return "The PersistentVolume cannot be recreated while it has the finalizer " +
			Enumerate(undo.UnknownFinalizers(pv), ", ") +
			". Remove that only if its controller allows it, and run this command again."
	case recreateVolume:
		recreate := "The PersistentVolume can be recreated without a restart. The PVC is then " + brieflyLost +
			". Then run " + undelete
		if c.isNeverAttached(pv) {
			return keepsWorking + recreate
		}
		return recreate
	}
	return ""
}

// showManifest returns the marked command that prints the manifest of the PersistentVolume.
func showManifest(pv *corev1.PersistentVolume) string {
	return hint.Command(hint.Spell("kubectl get pv %s -o yaml", pv.Name))
}

// chooseRepair returns the next step for a PersistentVolume for which IsDeletedInUse is true.
func (c *Cluster) chooseRepair(pv *corev1.PersistentVolume) repairStep {
	// Nothing helps if the driver may erase the volume regardless, or if the volume's node is gone.
	if retention.MayBeCollected(pv, nil) || c.Loss(pv) != "" {
		return noRepair
	}

	ref := pv.Spec.ClaimRef
	claim, isMissing := c.findClaim(ref.Namespace, ref.Name)
	if claim == nil && !isMissing {
		return unknownRepair
	}
	isClaimGone := isMissing || claim.UID != ref.UID
	isClaimDeleted := isClaimGone || c.isBeingDeleted(claim)
	hasUnknownFinalizer := len(undo.UnknownFinalizers(pv)) > 0

	switch {
	case isClaimDeleted && retention.IsStandIn(pv):
		// The host of a virtual cluster erases the real volume with the PVC.
		return noRepair
	case isClaimDeleted:
		return rescueClaim
	case retention.RepairHazard(pv, nil) != "":
		return noRepair
	case isRiskyToRecreate(pv):
		return saveManifest
	case hasUnknownFinalizer && c.isNeverAttached(pv):
		return saveManifest
	case hasUnknownFinalizer:
		return removeFinalizer
	}
	return recreateVolume
}

// isRiskyToRecreate reports whether even a brief absence of the PersistentVolume can do harm. For a
// local volume, local-static-provisioner can take the name meanwhile, and wipe the disk.
func isRiskyToRecreate(pv *corev1.PersistentVolume) bool {
	isJuiceFS := pv.Spec.CSI != nil && pv.Spec.CSI.Driver == juiceFSDriver
	return pv.Spec.Local != nil || isJuiceFS
}

// isNeverAttached reports whether pods are known to use the volume without a VolumeAttachment.
func (c *Cluster) isNeverAttached(pv *corev1.PersistentVolume) bool {
	if pv.Spec.CSI == nil {
		return pv.Spec.Local != nil || pv.Spec.HostPath != nil || pv.Spec.NFS != nil
	}
	if pv.Spec.CSI.Driver == juiceFSDriver {
		return true
	}
	driver := c.CSIDrivers.bestEffort()[pv.Spec.CSI.Driver]
	return driver != nil && !ptr.Deref(driver.Spec.AttachRequired, true)
}

// deletedInUseWarnings returns the warnings about the PersistentVolumes in the scope that were
// deleted while in use. Somebody may have deleted all of them at once, so they share one command.
func (c *Cluster) deletedInUseWarnings(s scope) []string {
	var recreatable, stillWorking, hostCopies []string
	for _, pv := range c.PVs {
		if !IsDeletedInUse(pv) {
			continue
		}
		if !s.hasNamespace(pv.Spec.ClaimRef.Namespace) || !s.hasDriver(locate.VolumeDriver(pv)) {
			continue
		}

		switch repair := c.chooseRepair(pv); {
		case repair == recreateVolume:
			recreatable = append(recreatable, pv.Name)
		case repair == saveManifest && c.KeepsWorking(pv):
			// Such a volume doesn't count as stuck, so nothing else would show it.
			stillWorking = append(stillWorking, pv.Name)
		case retention.IsCopyOfHostPV(pv) && locate.VolumeDriver(pv) == locate.NoDriver:
			// Only the volumes of CSI drivers count as stuck, so nothing else would show this one either.
			hostCopies = append(hostCopies, pv.Name)
		}
	}

	var warnings []string
	if len(recreatable) > 0 {
		warnings = append(warnings, recreationWarning(recreatable))
	}
	if len(stillWorking) > 0 {
		warnings = append(warnings, fmt.Sprintf(
			"PersistentVolume %s was deleted while its PVC exists. "+
				"Pods keep working, but %s. For the next step, run %s",
			Enumerate(stillWorking, ", "), retainIsNotEnough, hint.Plugin("explain pv/%s", slices.Min(stillWorking))))
	}
	if len(hostCopies) > 0 {
		warnings = append(warnings, fmt.Sprintf("PersistentVolume %s was deleted while its PVC exists. %s",
			Enumerate(hostCopies, ", "), retention.HostPVWarning))
	}
	return warnings
}

// maxRecreated limits the PersistentVolumes in one command, so that it can be pasted, and ends in
// time.
const maxRecreated = 50

// recreationWarning returns the warning that offers a command to recreate the PersistentVolumes. It
// sorts pvNames, which must not be empty.
func recreationWarning(pvNames []string) string {
	slices.Sort(pvNames)
	state := "PersistentVolume " + pvNames[0] + " was deleted while its PVC exists"
	recreated := "it"
	if len(pvNames) > 1 {
		state = fmt.Sprintf("%d PersistentVolumes were deleted while their PVCs exist", len(pvNames))
		recreated = "them"
	}
	if len(pvNames) > maxRecreated {
		pvNames = pvNames[:maxRecreated]
		recreated = fmt.Sprintf("the first %d, and this warning then names the next ones", maxRecreated)
	}

	return fmt.Sprintf("%s. If that was an accident, the following command sets the reclaim policy Retain, "+
		"without which the data goes with the PVC, and recreates %s. Each PVC is then %s: %s",
		state, recreated, brieflyLost, hint.Command(remedy.UndeleteVolumes(pvNames...)))
}

// CreatedAt returns when the volume got its first PersistentVolume. Users assume that the newest
// volume is the empty one, so a recreated PersistentVolume must not look new.
func CreatedAt(pv *corev1.PersistentVolume) time.Time {
	first, err := time.Parse(time.RFC3339, pv.Annotations[wellknown.AnnFirstCreated])
	if err == nil && first.Before(pv.CreationTimestamp.Time) {
		return first.UTC()
	}
	return pv.CreationTimestamp.UTC()
}
