package explain

import (
	"fmt"
	"slices"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file turns the deleter's decision about a PersistentVolume into checks and an answer. The
// deleter has a list of guards, each of which can hold a deletion back, and its verdict names the
// first guard that does.

// explainVerdict sets the checks, the answer and the DeleteVolume request.
func (x *Explainer) explainVerdict(expl *VolumeExplanation, verdict deleteguard.Verdict) {
	eligibilityGuardCount := expl.addDeletionChecks()

	isOtherDriver := verdict.Guard.Type == deleteguard.DriverMatches
	if !isOtherDriver {
		expl.Finalizer = volume.NeededFinalizerChange(expl.PV)
		if expl.Finalizer != volume.KeepFinalizer {
			expl.addWideNotef("The finalizer %s is changed first: %s.", wellknown.FinalizerPV, expl.Finalizer)
		}
	}

	// Passed is the number of guards that came before the verdict.
	isEligible := verdict.Passed >= eligibilityGuardCount
	if isEligible {
		canRequest := x.explainDeleteRequest(expl, verdict)
		if !canRequest {
			return
		}
	}

	if isHeldByGuard := verdict.Guard.Type != ""; isHeldByGuard {
		expl.failAt(verdict.Guard.Type, fmt.Sprint(verdict.Cause))
	} else {
		expl.passAll()
	}
	x.setDeletionAnswer(expl, verdict)
}

// addDeletionChecks inserts the deleter's checks before those that e has already. Their order is:
// the guards that decide whether the volume is eligible for deletion, the checks of the request,
// and the remaining guards. It returns the number of guards in the first group.
func (e *VolumeExplanation) addDeletionChecks() (eligibilityGuardCount int) {
	// VolumeUnshared is the first of the remaining guards.
	isVolumeUnshared := func(check provisioning.Check) bool { return check.Type == deleteguard.VolumeUnshared }
	guards := deleteguard.Checks()
	eligibilityGuardCount = slices.IndexFunc(guards, isVolumeUnshared)

	clusterChecks := e.Checks
	e.Checks = nil
	e.addStage(stageEligibility, guards[:eligibilityGuardCount]...)
	e.addStage(stageRequest, provisioning.DeletionChecks()...)
	e.addStage(stageRequest, guards[eligibilityGuardCount:]...)
	e.Checks = append(e.Checks, clusterChecks...)
	return eligibilityGuardCount
}

// setDeletionAnswer sets the answer that follows from the verdict, and adds what happens next. In
// the cases that set no answer, it stays AnswerNothing.
func (x *Explainer) setDeletionAnswer(expl *VolumeExplanation, verdict deleteguard.Verdict) {
	// A volume that a claim still wants is not waiting for its deletion.
	isDeletionPending := verdict.Action != deleteguard.Ignore && verdict.Claim == nil

	switch {
	case verdict.Action == deleteguard.Delete:
		expl.Answer = AnswerDelete
		expl.addWideNotef("When the driver has deleted the volume, "+
			"the PersistentVolume is deleted and its finalizer %s removed.", wellknown.FinalizerPV)
		expl.addWideNotef("If the driver fails, the PersistentVolume gets an event, and the call is repeated %s.",
			x.describeBackoff())
	case verdict.Action == deleteguard.HandOver:
		expl.addNotef("The PersistentVolume is removed without calling the driver. " +
			"The volume is kept until the last PersistentVolume that has its data is deleted.")
	case verdict.Action == deleteguard.Keep:
		expl.addNotef("The PersistentVolume is removed without calling the driver, and gets an event. " +
			"The volume is kept.")
	case isDeletionPending:
		expl.Answer = AnswerWait
	}
}

// explainDeleteRequest reports whether the deleter could build the DeleteVolume request. If so, it
// stores the request if a call is expected. If not, it marks the check that failed, and sets the
// answer or the status.
func (x *Explainer) explainDeleteRequest(expl *VolumeExplanation, verdict deleteguard.Verdict) bool {
	facts := x.Reader.RequestFacts(expl.PV)
	deletion, passed, err := provisioning.PlanDeletion(facts, x.Reader.Settings, x.Reader.Translator)
	if err != nil {
		failedCheck := provisioning.DeletionChecks()[passed]
		if outcome.Of(err) == outcome.NotOurs {
			expl.failAt(failedCheck.Type, err.Error())
			expl.Status = StatusUnknown // The sidecar of another node deletes the volume.
			return false
		}
		expl.refuseAt(failedCheck.Type, err.Error())
		expl.addWideNotef("The PersistentVolume gets an event with the cause. It is retried %s.", x.describeBackoff())
		return false
	}

	// The request is shown only if the call is made now or after a detach. With any other verdict,
	// the driver may never be called.
	expectsCall := verdict.Action == deleteguard.Delete || verdict.Attachment != nil
	if !expectsCall {
		return true
	}

	expl.Request = deletion.Request(nil)
	expl.Secret = deletion.Secret
	if deletion.Note != "" {
		expl.addNotef("No secret: %s.", deletion.Note)
	}
	if deletion.Warning != nil {
		expl.addNotef("The PersistentVolume gets an event: %v.", deletion.Warning)
	}
	if secret := deletion.Secret; secret != nil {
		expl.addWideNotef("Before the call, Secret %s/%s is read. "+
			"If it does not exist or access is denied, the call is made without it.", secret.Namespace, secret.Name)
	}
	x.noteUncheckedAttachments(expl)
	return true
}

// noteUncheckedAttachments adds that the deleter may not wait for VolumeAttachments, if the driver
// is known to lack the capability to attach volumes.
func (x *Explainer) noteUncheckedAttachments(expl *VolumeExplanation) {
	if x.Reader.Settings.Capabilities.PublishUnpublish || x.hasAssumptions() {
		return
	}

	isNodeDeployment := x.Reader.Node != ""
	if isNodeDeployment {
		expl.addWideNotef("VolumeAttachments are not checked: the driver lacks PUBLISH_UNPUBLISH_VOLUME.")
	} else {
		expl.addWideNotef("VolumeAttachments are checked only if the sidecar has permission to read them: " +
			"the driver lacks PUBLISH_UNPUBLISH_VOLUME.")
	}
}
