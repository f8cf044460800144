package explain

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file explains a claim whose CreateVolume operation is already in flight. The sidecar records
// each operation in a Lease, so that it can repeat the request after a failure or a restart.

var (
	checkNoOperation = provisioning.Check{
		Type:      "NoOperation",
		Statement: "no CreateVolume operation is in flight",
	}
	checkOperationInFlight = provisioning.Check{
		Type:      "OperationInFlight",
		Statement: "a CreateVolume operation is in flight",
	}
	checkNoPersistentVolume = provisioning.Check{
		Type:      "NoPersistentVolume",
		Statement: "the volume has no PersistentVolume yet",
	}
	checkSecretsUnchanged = provisioning.Check{
		Type:      "SecretsUnchanged",
		Statement: "the StorageClass names the same secrets as when the operation started",
	}
)

// operationsOfClaim picks the claim's operations from the records. current is the operation that
// the claim waits for, or nil. leftovers are unfinished operations that it no longer waits for.
func (x *Explainer) operationsOfClaim(
	records []operations.Record, claim *corev1.PersistentVolumeClaim,
) (current *operations.Record, leftovers []operations.Record) {
	for _, record := range records {
		op := record.Operation
		if op == nil || op.Claim.UID != claim.UID {
			continue
		}

		// If several operations qualify, the one on the claim's selected node wins.
		isPreferred := current == nil || op.Node == volume.SelectedNode(claim)
		if isPreferred && x.claimWaitsFor(record, claim) {
			current = &record
		} else if !x.isFinished(record) {
			leftovers = append(leftovers, record)
		}
	}
	return current, leftovers
}

// claimWaitsFor reports whether the claim still waits for a recorded operation. It does not if an
// administrator has ended the operation, the claim has moved to another node, or the sidecar has
// moved to another namespace.
func (x *Explainer) claimWaitsFor(record operations.Record, claim *corev1.PersistentVolumeClaim) bool {
	seen := x.Surroundings
	isInOtherNamespace := seen != nil && seen.LeaseNamespace != "" && seen.LeaseNamespace != record.Lease.Namespace
	if isInOtherNamespace && !record.Held() {
		return false
	}
	if record.Forgotten {
		return false
	}

	node := record.Operation.Node
	return node == x.Reader.Node || node == volume.SelectedNode(claim)
}

// isFinished reports whether the record says that its operation has finished, or the operation's
// PersistentVolume exists.
func (x *Explainer) isFinished(record operations.Record) bool {
	op := record.Operation
	return record.Finished() || locate.HasVolume(x.Reader.Cache.PV(op.VolumeName), op, nil)
}

// explainResume explains whether the sidecar continues op, which is the operation in expl.record.
func (x *Explainer) explainResume(ctx context.Context, expl *ClaimExplanation, op operations.Operation) {
	record := *expl.record
	expl.addStage(stageOperation, checkOperationInFlight)
	expl.addStage(stageResume, checkNoPersistentVolume, checkSecretsUnchanged)
	expl.Answer = AnswerNothing

	if x.isFinished(record) {
		expl.failAt(checkNoPersistentVolume.Type,
			fmt.Sprintf("PersistentVolume %s was saved, and the operation has finished", op.VolumeName))
		expl.addWideNotef("The operation has finished, and %s.", waits.OfFinished(record, x.clock.Now()).Cause)
		return
	}

	expl.addNotef("The operation stays recorded in %s until the driver rejects it or the PersistentVolume is saved.",
		waits.Where(record))
	if record.RequestOmitted {
		expl.passAll()
		expl.Answer = AnswerResume
		expl.addNotef("Its request is too large to be read by this command.")
		return
	}
	plan := x.planNextCall(ctx, expl, op)
	if plan == nil {
		expl.passAll()
		return
	}

	class := x.Reader.Cache.Class(plan.Class.Name)
	if cause := x.Reader.Settings.SecretsChanged(plan, class, expl.Claim, x.Reader.Translator); cause != "" {
		expl.refuseAt(checkSecretsUnchanged.Type, cause)
		expl.addNotef("The operation of an earlier process continues when the StorageClass names these secrets again. "+
			"Otherwise you can end it, but the driver may then keep a volume without a PersistentVolume. %s",
			remedy.Forget())
		return
	}

	expl.passAll()
	expl.Answer = AnswerResume
	expl.Plan = plan
	expl.SourceProtected = true
}

// planNextCall returns the plan for the next CreateVolume call of an unfinished operation. If no
// call is made, or the request is unknown, it returns nil and sets the cause in expl. The record
// lacks the driver's last response, so this assumes that the response was not a final error.
func (x *Explainer) planNextCall(
	ctx context.Context, expl *ClaimExplanation, op operations.Operation,
) *provisioning.Plan {
	recorded := provisioning.Operation{Plan: op.Plan(), Progress: op.Progress}
	class := x.Reader.ServedClass(op.Class.Name)
	standing := provisioning.StandingOf(recorded.Plan, expl.Claim, class, op.Node)

	switch {
	case standing == provisioning.WaitingForNode:
		expl.Cause = "the driver is not called until a node that this sidecar serves is selected for the PVC"
		return nil
	case standing == provisioning.Orphaned:
		expl.addNotef("The PVC no longer needs the volume, which can leak unless a retry succeeds. "+
			"If the StorageClass has changed, the operation ends with a report. %s.", waits.OrphanWayOut)
		return recorded.Plan
	case class == nil:
		expl.Cause = recorded.Plan.WithoutClass()
		expl.refuse(expl.Cause)
		return nil
	case op.Node != x.Reader.Node: // This command can't rebuild the request of another node's sidecar.
		return recorded.Plan
	default:
		return x.replan(ctx, expl, recorded, class)
	}
}

// replan rebuilds the request of an operation from the current objects, and returns the plan that
// the sidecar would send. If no call is made, or the request is unknown, it returns nil and sets
// the answer and cause in expl.
func (x *Explainer) replan(
	ctx context.Context, expl *ClaimExplanation, recorded provisioning.Operation, class *storagev1.StorageClass,
) *provisioning.Plan {
	placement := provisioning.Placement{Node: volume.SelectedNode(expl.Claim), Outstanding: true}
	facts := x.Reader.Facts(ctx, expl.Claim, class, placement)
	recorded.Plan = recorded.Plan.WithPasswords(class.MountOptions)
	rebuilt := provisioning.Replan(recorded.Plan, facts, x.Reader.Settings)
	call := recorded.NextRequest(rebuilt.Plan, x.clock.Now())

	switch {
	case isReadError(rebuilt.Err):
		// The sidecar may well be able to read what this command cannot.
		expl.Answer = answerUnknown
		expl.Status = StatusUnknown
		expl.Cause = fmt.Sprintf(
			"the StorageClass or the selected node has changed, and the new request is unknown: %v", rebuilt.Err)
		return nil
	case rebuilt.Err != nil:
		expl.refuse(rebuilt.Err.Error())
		expl.Cause = fmt.Sprintf(
			"the StorageClass or the selected node has changed, and no new request can be made: %v", rebuilt.Err)
		return nil
	case rebuilt.NodeGone:
		expl.addNotef("The selected node does not exist. " +
			"The request is repeated while the driver is still working on it, for at most an hour. " +
			"Otherwise the PVC is returned to the scheduler.")
	case call.Replaces:
		expl.addNotef("This request differs from the recorded one and replaces it.")
	}
	return call.Plan
}
