package explain

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Claim explains what would be done for the claim now. It writes nothing, reads no contents of secrets, and calls at most GetCapacity of
// the driver. The error is ErrNoObject if the claim does not exist, else that of an object that cannot be read.
func (x *Explainer) Claim(ctx context.Context, namespace, name string) (*ClaimExplanation, error) {
	claim, err := x.readClaim(ctx, namespace, name)
	if err != nil {
		return nil, err
	}
	e := &ClaimExplanation{Claim: claim, Explanation: Explanation{node: volume.SelectedNode(claim), clock: x.clock}}
	if err := x.explainClaim(ctx, e); err != nil {
		return nil, err
	}
	x.observeClaim(ctx, e)
	x.observeSidecar(&e.Explanation, x.health(e.node, e.record), e.record)
	if e.Plan != nil && e.Answer != AnswerRefuse && e.Answer != AnswerNoDriver {
		x.noteCall(e)
	}
	x.conclude(&e.Explanation)
	e.tellClaimRetry(x.RetryMax)
	if s := x.Surroundings; s != nil && s.OthersErr != nil { // the status does not depend on them
		e.doubt("NoOperation", s.OthersErr.Error())
	}
	return e, nil
}

// explainClaim runs the checks of the controllers.
func (x *Explainer) explainClaim(ctx context.Context, e *ClaimExplanation) error {
	records, unseen := x.records(ctx)
	var strays []string
	for _, record := range records {
		switch op := record.Operation; {
		case op == nil, op.Claim.UID != e.Claim.UID:
		case x.isCurrent(record, e.Claim) && (e.record == nil || op.Node == volume.SelectedNode(e.Claim)):
			e.record = &record
		case x.isFinished(record):
		default:
			strays = append(strays, waits.Where(record))
			e.tellf("An earlier operation may have left a volume: see %s.", waits.Where(record))
		}
	}
	if e.record != nil {
		x.explainResume(ctx, e, *e.record.Operation)
		return nil
	}
	err := x.explainNew(ctx, e, x.Reader.Cache.Class(volume.ClassName(e.Claim)))
	switch {
	case len(strays) > 0:
		e.doubt("NoOperation", "an earlier operation is recorded in "+strings.Join(strays, " and "))
	case unseen != nil:
		e.doubt("NoOperation", unseen.Error())
	case x.Operations != nil && x.Operations.ReadOnly:
		e.doubt("NoOperation", "operations are not recorded (--operation-leases=false)")
	}
	return err
}

// readClaim reads the claim from the API server: the cache keeps only some fields of claims without a provisioner.
func (x *Explainer) readClaim(ctx context.Context, namespace, name string) (*corev1.PersistentVolumeClaim, error) {
	if claim := x.listedClaims[types.NamespacedName{Namespace: namespace, Name: name}]; claim != nil {
		return claim, nil
	}
	claim, err := x.Reader.Client.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, x.notFound(ctx, types.NamespacedName{Namespace: namespace, Name: name})
	}
	if err != nil {
		return nil, fmt.Errorf("read PVC %s/%s: %w", namespace, name, err)
	}
	return claim, nil
}

// records returns the recorded operations, with an error if some may be missing.
func (x *Explainer) records(ctx context.Context) ([]operations.Record, error) {
	switch {
	case x.Surroundings != nil:
		return x.Surroundings.Records, x.Surroundings.RecordsErr
	case x.Operations != nil:
		return operations.List(ctx, *x.Operations)
	}
	return nil, nil
}

// isFinished reports whether the operation of a record has finished.
func (x *Explainer) isFinished(record operations.Record) bool {
	op := record.Operation
	return record.Finished() || locate.HasVolume(x.Reader.Cache.PV(op.VolumeName), op, nil)
}

// isCurrent reports whether the claim waits for the operation. It does not if the claim has moved to another node, or
// the sidecar to another namespace.
func (x *Explainer) isCurrent(record operations.Record, claim *corev1.PersistentVolumeClaim) bool {
	s, node := x.Surroundings, record.Operation.Node
	if s != nil && s.LeaseNamespace != "" && s.LeaseNamespace != record.Lease.Namespace && !record.Held(x.clock.Now()) {
		return false
	}
	return !record.Forgotten && (node == x.Reader.Node || node == volume.SelectedNode(claim))
}

// explainNew explains a claim without a recorded operation.
func (x *Explainer) explainNew(ctx context.Context, e *ClaimExplanation, class *storagev1.StorageClass) error {
	e.addStage(stageOperation, provisioning.Check{Type: "NoOperation", Statement: "no CreateVolume operation is in flight"})
	if explained, err := x.explainRebind(ctx, e, class); explained || err != nil {
		return err
	}
	e.addStage(stageEligibility, provisioning.NeedChecks()...)
	if x.Ownership != nil {
		e.addStage(stageNode, provisioning.Check{Type: "NodeMatches", Statement: "this node serves the PVC, or contends for it"},
			provisioning.Check{Type: "CapacityAvailable", Statement: "this node has the capacity, if it contends for the PVC"})
	}
	e.addStage(stageRequest, provisioning.PlanChecks()...)

	result := x.Reader.Settings.Need(provisioning.Candidate{Claim: e.Claim, Class: class, ExistingPV: x.Reader.ExistingPV(e.Claim)})
	if result.Need != provisioning.NewVolume {
		e.passUntil(provisioning.NeedChecks()[result.Passed].Type, result.Cause)
		e.Answer = AnswerNothing
		x.noteNotNeeded(e, result.Need)
		return nil
	}
	if x.Ownership == nil {
		return x.explainPlan(ctx, e, class, volume.SelectedNode(e.Claim), AnswerCreate)
	}
	return x.explainNode(ctx, e, class)
}

// explainNode explains a claim that needs a volume, in node deployment.
func (x *Explainer) explainNode(ctx context.Context, e *ClaimExplanation, class *storagev1.StorageClass) error {
	decision, unreachable := x.Ownership.Decide(ctx, e.Claim, class)
	here := x.Reader.Node
	switch decision {
	case nodedeployment.Owned:
		return x.explainPlan(ctx, e, class, here, AnswerCreate)
	case nodedeployment.Contend:
		return x.explainContention(ctx, e, class)
	case nodedeployment.Ignored:
	}
	e.Answer = AnswerNothing
	switch selected := e.Claim.Annotations[wellknown.AnnSelectedNode]; {
	case selected != "":
		e.Status = StatusUnknown
		e.passUntil("NodeMatches", fmt.Sprintf("the selected node is %q, and this is node %q", selected, here))
	case unreachable != nil:
		if unread(unreachable) {
			return fmt.Errorf("check whether node %q can access the volume: %w", here, unreachable)
		}
		e.passUntil("NodeMatches", unreachable.Error())
	default:
		e.passUntil("NodeMatches", "no node is selected, and nodes do not contend for the PVCs of its StorageClass")
	}
	return nil
}

// explainContention explains a claim for which the nodes contend.
func (x *Explainer) explainContention(ctx context.Context, e *ClaimExplanation, class *storagev1.StorageClass) error {
	switch err := x.noteSourcePlace(ctx, e); {
	case unread(err):
		return err
	case err != nil:
		e.passUntil("NodeMatches", err.Error())
		e.Answer = AnswerNothing
		return nil
	}
	if !x.Ownership.HasCapacity(ctx, e.Claim, class) {
		e.passUntil("CapacityAvailable", "GetCapacity returns less than the PVC requests")
		e.Answer = AnswerNothing
		e.notef("The node calls GetCapacity again with backoff.")
		return nil
	}
	e.tellf("No node is selected. After a delay, this node calls GetCapacity. If it has enough capacity and no other node was faster, " +
		"it makes itself the selected node of the PVC.")
	return x.explainPlan(ctx, e, class, x.Reader.Node, AnswerContend)
}

// explainResume explains a claim with a recorded operation.
func (x *Explainer) explainResume(ctx context.Context, e *ClaimExplanation, op operations.Operation) {
	e.addStage(stageOperation, provisioning.Check{Type: "OperationInFlight", Statement: "a CreateVolume operation is in flight"})
	e.addStage(stageResume, provisioning.Check{Type: "NoPersistentVolume", Statement: "the volume has no PersistentVolume yet"},
		provisioning.Check{Type: "SecretsUnchanged", Statement: "the StorageClass names the same secrets as when the operation started"})
	e.Answer = AnswerNothing
	if x.isFinished(*e.record) {
		e.passUntil("NoPersistentVolume", fmt.Sprintf("PersistentVolume %s was saved, and the operation has finished", op.VolumeName))
		e.notef("The operation has finished, and %s.", waits.OfFinished(*e.record, x.clock.Now()).Cause)
		return
	}
	e.tellf("The operation stays recorded in %s until the driver rejects it or the PersistentVolume is saved.", waits.Where(*e.record))
	plan := x.nextPlan(ctx, e, op)
	if plan == nil {
		e.passAll()
		return
	}
	if cause := x.Reader.Settings.SecretsChanged(plan, x.Reader.Cache.Class(plan.Class.Name), e.Claim, x.Reader.Translator); cause != "" {
		e.passUntil("SecretsUnchanged", cause)
		e.Answer = AnswerRefuse
		e.tellf("The operation of an earlier process continues when the StorageClass names these secrets again. "+
			"Otherwise you can end it, but the driver may then keep a volume without a PersistentVolume. %s", remedy.Forget())
		return
	}
	e.passAll()
	e.Answer, e.Plan, e.SourceProtected = AnswerResume, plan, true
}

// nextPlan returns the plan for the next call of an outstanding operation, nil if there is no call. The last answer of the driver is
// not recorded, so that it is taken not to be final.
func (x *Explainer) nextPlan(ctx context.Context, e *ClaimExplanation, op operations.Operation) *provisioning.Plan {
	recorded := provisioning.Operation{Plan: op.Plan(), Progress: op.Progress}
	class := x.Reader.ServedClass(op.Class.Name)
	switch standing := provisioning.StandingOf(recorded.Plan, e.Claim, class, op.Node); {
	case standing == provisioning.WaitingForNode:
		e.Cause = "the driver is not called until a node that this sidecar serves is selected for the PVC"
		return nil
	case standing == provisioning.Orphaned:
		e.tellf("The PVC no longer needs the volume, which can leak unless a retry succeeds. If the StorageClass has changed, "+
			"the operation ends with a report. %s.", waits.OrphanWayOut)
		return recorded.Plan
	case class == nil, op.Node != x.Reader.Node:
		return recorded.Plan
	}
	facts := x.Reader.Facts(ctx, e.Claim, class, provisioning.Placement{Node: volume.SelectedNode(e.Claim), Outstanding: true})
	observed := provisioning.Replan(recorded.Plan, facts, x.Reader.Settings)
	call := recorded.NextRequest(observed.Plan, x.clock.Now())
	switch {
	case unread(observed.Err): // the sidecar may well be able to read it
		e.Answer, e.Status = answerUnknown, StatusUnknown
		e.Cause = fmt.Sprintf("the StorageClass or the selected node has changed, and the new request is unknown: %v", observed.Err)
		return nil
	case observed.Err != nil:
		e.Answer = AnswerRefuse
		e.Cause = fmt.Sprintf("the StorageClass or the selected node has changed, and no new request can be made: %v", observed.Err)
		return nil
	case observed.NodeGone:
		e.tellf("The selected node does not exist. The request is repeated while the driver is still working on it, for at most an hour. " +
			"Otherwise the PVC is returned to the scheduler.")
	case call.Replaces:
		e.tellf("This request differs from the recorded one and replaces it.")
	}
	return call.Plan
}

// explainPlan makes the plan for a node, "" for none. success is the answer if all checks pass.
func (x *Explainer) explainPlan(ctx context.Context, e *ClaimExplanation, class *storagev1.StorageClass, node string, success Answer) error {
	f := x.Reader.Facts(ctx, e.Claim, class, provisioning.Placement{Node: node})
	plan, passed, err := provisioning.MakePlan(f, x.Reader.Settings)
	if unread(err) {
		return fmt.Errorf("check whether %s: %w", provisioning.PlanChecks()[passed].Statement, err)
	}
	if err != nil {
		check, cause := provisioning.PlanChecks()[passed].Type, err.Error()
		if check == "NoSelector" && waits.AwaitsVelero(e.Claim) { // Without its selector, the claim would get an empty volume.
			cause = waits.CauseVelero
		}
		e.passUntil(check, cause)
		e.Answer = AnswerRefuse
		if outcome.Of(err) == outcome.NotOurs {
			e.Answer = AnswerNothing
		}
		if message := snapshotError(f); message != "" && e.failed("DataSourceReady") {
			e.Cause = fmt.Sprintf("%v: %s", err, message)
		}
		x.noteFailed(e, err)
		return nil
	}
	e.passAll()
	e.Answer, e.Plan = success, plan
	switch {
	case f.SourceClaim != nil:
		e.SourceFinalizer = wellknown.FinalizerCloneSource
		e.SourceProtected = slices.Contains(f.SourceClaim.Finalizers, e.SourceFinalizer)
	case f.Snapshot != nil && f.Snapshot.DeletionTimestamp == nil: // What is being deleted gets no new finalizer.
		e.SourceFinalizer = wellknown.FinalizerSnapshotSource
		e.SourceProtected = slices.Contains(f.Snapshot.Finalizers, e.SourceFinalizer)
	}
	return nil
}

// snapshotError returns why the snapshot could not be taken, "" if there is no such error.
func snapshotError(f provisioning.Facts) string {
	if s := f.Snapshot; s != nil && s.Status != nil && s.Status.Error != nil {
		return ptr.Deref(s.Status.Error.Message, "")
	}
	if c := f.Content; c != nil && c.Status != nil && c.Status.Error != nil {
		return ptr.Deref(c.Status.Error.Message, "")
	}
	return ""
}

// unread reports whether err means that an object could not be read. A missing object is not such an error.
func unread(err error) bool {
	if err == nil || apierrors.IsNotFound(err) {
		return false
	}
	_, unreachable := errors.AsType[*url.Error](err)
	return apierr.Answered(err) || unreachable || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}
