package explain

import (
	"context"
	"fmt"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file runs the provisioner's checks for a claim that has no CreateVolume operation in flight:
// whether the claim needs a volume, and whether the request can be built.

// explainNewOperation explains a claim without a recorded operation. class is nil if the claim's
// StorageClass doesn't exist.
func (x *Explainer) explainNewOperation(
	ctx context.Context, expl *ClaimExplanation, class *storagev1.StorageClass,
) error {
	expl.addStage(stageOperation, checkNoOperation)
	isExplained, err := x.explainRebind(ctx, expl, class)
	if isExplained || err != nil {
		return err
	}

	isNodeDeployment := x.Ownership != nil
	expl.addStage(stageEligibility, provisioning.NeedChecks()...)
	if isNodeDeployment {
		expl.addStage(stageNode, checkNodeMatches, checkCapacityAvailable)
	}
	expl.addStage(stageRequest, provisioning.PlanChecks()...)

	result := x.Reader.Settings.Need(provisioning.Candidate{
		Claim:      expl.Claim,
		Class:      class,
		ExistingPV: x.Reader.ExistingPV(expl.Claim),
	})
	if result.Need != provisioning.NewVolume {
		failedCheck := provisioning.NeedChecks()[result.Passed]
		expl.failAt(failedCheck.Type, result.Cause)
		expl.Answer = AnswerNothing
		x.noteNextEvaluation(expl, result.Need)
		return nil
	}

	if isNodeDeployment {
		return x.explainNodeDeployment(ctx, expl, class)
	}
	return x.explainPlan(ctx, expl, class, volume.SelectedNode(expl.Claim), AnswerCreate)
}

// explainPlan builds the CreateVolume request for a node, or for no particular node if node is
// empty. If all checks pass, the answer is onSuccess. A failed check is not an error, but an object
// that cannot be read is.
func (x *Explainer) explainPlan(
	ctx context.Context, expl *ClaimExplanation, class *storagev1.StorageClass, node string, onSuccess Answer,
) error {
	facts := x.Reader.Facts(ctx, expl.Claim, class, provisioning.Placement{Node: node})
	plan, passed, err := provisioning.MakePlan(facts, x.Reader.Settings)
	if err != nil {
		failedCheck := provisioning.PlanChecks()[passed]
		if isReadError(err) {
			return fmt.Errorf("check whether %s: %w", failedCheck.Statement, err)
		}
		x.explainFailedPlan(expl, facts, failedCheck.Type, err)
		return nil
	}

	expl.passAll()
	expl.Answer = onSuccess
	expl.Plan = plan
	expl.setSourceFinalizer(facts)
	return nil
}

// explainFailedPlan records that the check of that type has rejected the claim with planErr.
func (x *Explainer) explainFailedPlan(
	expl *ClaimExplanation, facts provisioning.PlanFacts, checkType string, planErr error,
) {
	cause := planErr.Error()
	if checkType == "NoSelector" && waits.AwaitsVelero(expl.Claim) {
		// The usual cause would make the user remove the selector. A claim that Velero is restoring
		// would then get an empty volume.
		cause = waits.CauseVelero
	}

	expl.refuseAt(checkType, cause)
	if outcome.Of(planErr) == outcome.NotOurs {
		expl.Answer = AnswerNothing // A volume populator provisions the claim.
	}

	if message := snapshotErrorMessage(facts); message != "" && expl.hasFailed("DataSourceReady") {
		expl.Cause = fmt.Sprintf("%v: %s", planErr, message)
	}
	x.noteFailedAttempt(expl, planErr)
}

// setSourceFinalizer sets which finalizer protects the claim's data source during the call, and
// whether the source has it already.
func (e *ClaimExplanation) setSourceFinalizer(facts provisioning.PlanFacts) {
	switch {
	case facts.SourceClaim != nil:
		e.SourceFinalizer = wellknown.FinalizerCloneSource
		e.SourceProtected = slices.Contains(facts.SourceClaim.Finalizers, e.SourceFinalizer)
	case facts.Snapshot != nil && facts.Snapshot.DeletionTimestamp == nil:
		// A snapshot that is being deleted can't get a new finalizer.
		e.SourceFinalizer = wellknown.FinalizerSnapshotSource
		e.SourceProtected = slices.Contains(facts.Snapshot.Finalizers, e.SourceFinalizer)
	}
}

// snapshotErrorMessage returns why the source snapshot could not be taken, or "" if neither the
// VolumeSnapshot nor its VolumeSnapshotContent has an error.
func snapshotErrorMessage(facts provisioning.PlanFacts) string {
	snapshot := facts.Snapshot
	if snapshot != nil && snapshot.Status != nil && snapshot.Status.Error != nil {
		return ptr.Deref(snapshot.Status.Error.Message, "")
	}

	content := facts.Content
	if content != nil && content.Status != nil && content.Status.Error != nil {
		return ptr.Deref(content.Status.Error.Message, "")
	}
	return ""
}
