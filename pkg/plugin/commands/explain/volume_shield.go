package explain

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file explains a PersistentVolume that has the shield, which hides it from external-provisioner.

// explainHeldByShield completes the explanation of a released volume that external-provisioner leaves alone.
// verdict is what csi-provisioner would do at the end of the delete delay.
//
// The plain kubectl commands that bring the data back are left out, because they would leave the shield behind.
func (x *Explainer) explainHeldByShield(
	ctx context.Context, expl *VolumeExplanation, facts deleteguard.PVFacts, verdict deleteguard.Verdict, recordsErr error,
) {
	// Only the checks apply. The request and the notes describe what csi-provisioner would do next.
	ours := &VolumeExplanation{PV: expl.PV, Checks: expl.Checks, clock: x.clock}
	x.explainVerdict(ours, verdict)
	expl.Checks = ours.Checks
	if recordsErr != nil {
		expl.downgradeToUnknown(deleteguard.RecordCleared, recordsErr.Error())
	}
	expl.addClusterCheck("ShieldAbsent", "no shield hides it from external-provisioner", CheckFailed, expl.wait.Cause)

	expl.setStatusFromWait(expl.wait)
	if expl.wait.Level == waits.Intended {
		expl.Status = StatusWaiting
	}

	expl.noteSentDeletion()
	if rebind.DeletionBegun(expl.PV) {
		expl.addNotef(deletionMayHaveBegun)
	}
	if !x.noteLostNode(ctx, expl) {
		expl.undeleteCommand = x.undeleteCommandFor(expl.PV, verdict.Claim)
	}
	if verdict.Claim == nil {
		expl.noteRequestsFromOtherNamespaces(expl.PV, facts.Asking, "it stays only until its shield goes or csi-provisioner deletes it")
	}

	switch {
	case ours.Answer != AnswerDelete:
		expl.noteWhyNothingErases(ours.firstCause(CheckFailed))
	case recordsErr != nil:
		expl.addNotef("No command erases the volume, because an unfinished operation may still need it: %v.", recordsErr)
	default:
		expl.eraseCommand = remedy.EraseShielded(expl.PV)
	}
}

// noteWhyNothingErases says why csi-provisioner would keep the volume, and how to remove only its PersistentVolume.
func (e *VolumeExplanation) noteWhyNothingErases(cause string) {
	e.addNotef("No command erases the volume, because csi-provisioner would not delete it either: %s.", cause)
	if retention.MayBeCollected(e.PV, nil) {
		e.addNotef("%s.", retention.CollectorWarning)
		return
	}
	e.addNotef("To remove only the PersistentVolume, and leave the volume in the storage system, first run %s. "+
		"Then run this command again, remove the shield as it says, and delete the PersistentVolume.",
		hint.Command(remedy.Retain(e.PV.Name)))
}

// noteEraseCommand adds the command that erases the volume, if there is one. It is only for a user who has
// named this very PersistentVolume, because people paste all commands of a longer answer.
func (e *VolumeExplanation) noteEraseCommand() {
	if !e.eraseCommand.IsZero() {
		e.addNotef("If nobody needs the data, the following command lets external-provisioner erase it immediately: %s",
			hint.Command(e.eraseCommand))
	}
}

// noteStaleShield warns if pv has a shield that it no longer needs.
func (e *Explanation) noteStaleShield(pv *corev1.PersistentVolume) {
	if shield.IsStale(pv) {
		e.addNotef("Warning: %s", waits.StaleShieldWarning(pv))
	}
}
