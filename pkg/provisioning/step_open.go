package provisioning

import (
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/secret"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// An operation consists of all CreateVolume calls for one claim, and is recorded in a Lease. It is
// "open" once a call has ended without a final answer, such as after a timeout. Its volume may then
// exist, and only a response reveals the handle, so the request is repeated within these limits.
const (
	// maxIdle is how long an operation lasts while its claim needs no volume or waits for a node.
	maxIdle = 24 * time.Hour
	// maxRequestAge is how long a request is repeated even if a new one would differ.
	maxRequestAge = time.Hour
	// maxTakeoverDelay caps the wait before another pod's request is repeated. A driver that looks
	// up a name before creating it needs that time to see the volume from that pod's last call.
	maxTakeoverDelay = 15 * time.Second
)

// Progress is what a later process must know about the history of an operation. It is stored as
// JSON in the operation's Lease, and changes only a few times, rather than with each call.
type Progress struct {
	// RequestedAt is when the current request was first sent.
	RequestedAt time.Time `json:"requestedAt,omitzero"`
	// Open reports that a call has ended without a final answer.
	Open bool `json:"open,omitempty"`
	// CutOff reports that a call ended before the driver responded, or that the PersistentVolume
	// for a response could not be saved.
	CutOff bool `json:"cutOff,omitempty"`
	// Replaced reports that the current request differs from an earlier one.
	Replaced bool `json:"replaced,omitempty"`
	// ClassReplaced reports that the StorageClass or VolumeAttributesClass was among the differences.
	ClassReplaced bool `json:"classReplaced,omitempty"`
	// TopologyReplaced reports that an earlier request preferred a different topology.
	TopologyReplaced bool `json:"topologyReplaced,omitempty"`
	// ReplacementReported reports that the administrator has been told that a replaced request may
	// have left a volume behind.
	ReplacementReported bool `json:"replacementReported,omitempty"`
	// WaitingSince is when the Standing became WaitingForNode. It is zero for any other Standing.
	WaitingSince time.Time `json:"waitingSince,omitzero"`
	// OrphanedSince is when the Standing became Orphaned. It is zero for any other Standing.
	OrphanedSince time.Time `json:"orphanedSince,omitzero"`
	// Unattended reports that another provisioner may have served the claim, so the volume may hold
	// data that its user has retained. Such an operation never deletes a volume.
	Unattended bool `json:"unattended,omitempty"`
	// EndsAt is set once the operation has finished. Its record stays until that time, only to
	// delay the deletion of the volume.
	EndsAt time.Time `json:"endsAt,omitzero"`
}

// withUnsavedVolume returns the progress after the API server has not accepted the PersistentVolume.
// No Lease has the handle, so a restart or a new request loses the response as if the call had been
// cut off. Each request that replaces this one may leave a volume behind, and needs its own report.
func (p Progress) withUnsavedVolume() Progress {
	p.CutOff = true
	p.ReplacementReported = false
	return p
}

// Takeover describes how this process took over an operation from an earlier process.
type Takeover struct {
	At time.Time
	// OtherPod reports that the earlier process ran in another pod, with its own driver instance.
	OtherPod bool
	// CutOffAt is when a call of that process is assumed to have ended without a response. It is
	// zero if there was no such call.
	CutOffAt time.Time
}

// Standing says whether a claim still needs the volume of its open operation.
type Standing int

const (
	// Living means that the claim needs the volume.
	Living Standing = iota
	// WaitingForNode means that the claim needs a selected node and has none. With
	// --node-deployment, it also means that the claim is not assigned to this node.
	WaitingForNode
	// Orphaned means that the claim is gone, is being deleted, or is already bound.
	Orphaned
)

// IsOrphaned reports whether the claim is gone (nil), is being deleted, or is bound. That is true for
// every healthy, bound claim: what is orphaned is not the claim, but any operation it still has.
func IsOrphaned(claim *corev1.PersistentVolumeClaim) bool {
	return claim == nil || claim.DeletionTimestamp != nil || claim.Spec.VolumeName != ""
}

// StandingOf returns the standing of the claim of an open operation. claim and class are nil if
// they are gone. node is the node of this process with --node-deployment, and is otherwise empty.
func StandingOf(
	recorded *Plan, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, node string,
) Standing {
	if IsOrphaned(claim) {
		return Orphaned
	}

	needsNode := recorded.SelectedNode != ""
	if class != nil {
		needsNode = WaitsForConsumer(class)
	}
	if selected := volume.SelectedNode(claim); needsNode && selected == "" || node != "" && selected != node {
		return WaitingForNode
	}
	return Living
}

func (m Machine) stepUncertain(s Uncertain, in Input, now time.Time) (State, []Action) {
	switch in := in.(type) {
	case Observed:
		// Each retry begins here, with what the claim wants now.
		return m.observed(s, in, now)
	case Retried:
		// The Secret and the source are ready, so the next call can be recorded and sent.
		return m.retried(s.Operation, in, now)
	case NodeUnset:
		// The claim is back with the scheduler. The operation stays, because its volume may exist.
		return s, afterNodeUnset(in)
	case Abandoned:
		// The controller has found a reason to give up, such as a lost node or too many orphans.
		return m.abandon(s.Operation, in.Reason, in.Cause)
	case Failed:
		// The retry has failed before its call, for example because the Secret is missing.
		return s, []Action{RecordEvent{EventFailed(in.Err)}, Requeue{}}
	case PVExists:
		// The PersistentVolume turns out to be saved already, so the volume is no longer at risk.
		actions := []Action{
			EndOperation{m.holdUntil(s.Operation)},
			ReleaseSource{s.Plan},
			Requeue{Delay: DelayExactly},
		}
		return Saved{Claim: s.Plan.Claim, PV: in.Name}, actions
	case VolumeInUse:
		// Another PersistentVolume has the directory or the handle of this orphaned operation, and
		// is responsible for it, so nothing leaks.
		return nil, []Action{EndOperation{}, ReleaseSource{s.Plan}}
	case OperationEnded:
		// An administrator or another process has taken the record, so no further call may be sent.
		return nil, m.operationEnded(in, s.Operation, "")
	case Stuck:
		// The StorageClass no longer names the Secret of a recovered request. The operation waits,
		// because the class may be restored.
		actions := []Action{Requeue{Delay: DelayExactly, After: reportStuckEvery}}
		if now.Sub(s.ReportedAt) >= reportStuckEvery {
			s.ReportedAt = now
			actions = append(actions, RecordEvent{EventStuck(m.Driver, s.Plan.VolumeName(), in.Cause)})
		}
		return s, actions
	}
	return s, nil
}

// recovered continues the operation of an earlier process.
func (m Machine) recovered(in Recovered, now time.Time) (State, []Action) {
	op := Operation{Plan: in.Plan, Recorded: !in.Unprotected, Recovered: true, Progress: in.Progress}
	// A process that got as far as saving the PersistentVolume had no call running, unless its
	// record says that one was cut off.
	if in.PV == "" || in.Progress.CutOff {
		op = op.cutOff(in.Takeover.CutOffAt)
	}

	hold := m.holdUntil(op)
	finished := !in.Progress.EndsAt.IsZero()
	if finished && in.Progress.EndsAt.Before(hold) {
		// A restart must not extend the wait before the volume may be deleted.
		hold = in.Progress.EndsAt
	}

	switch {
	case in.PV != "":
		// The earlier process has saved the PersistentVolume, so only the record remains to be ended.
		return Saved{Claim: in.Plan.Claim, PV: in.PV}, []Action{EndOperation{hold}, ReleaseSource{in.Plan}}
	case finished:
		// Somebody has removed the PersistentVolume since, and may have kept the volume. A repeated
		// request could get that volume deleted.
		return nil, []Action{EndOperation{}, ReleaseSource{in.Plan}}
	}

	// Until the driver answers, it is assumed to be busy with an earlier call.
	op.Calls = unknownCalls(now)
	op.BusySince = now
	op.Progress.Open = true

	delayEnds := in.Takeover.At.Add(min(m.CreateTimeout(in.Plan.Request), maxTakeoverDelay))
	if in.Takeover.OtherPod {
		op.notBefore = delayEnds
	}
	// If the driver has responded to every call, as it does during an outage of its backend, the
	// next call probably starts the restore. A snapshotter that has restarted too may be about to
	// delete the snapshot, and some drivers no longer find a volume once its source is gone. Nobody
	// is waiting for an orphaned operation, so it lets the snapshotter go first.
	respondedToAll := in.Progress.Open && !in.Progress.CutOff
	if respondedToAll && in.Plan.Request.GetVolumeContentSource().GetSnapshot() != nil {
		op.orphanNotBefore = delayEnds
	}

	// The source keeps its finalizer for now, but is watched from here on.
	return Uncertain{op}, []Action{ReleaseSource{in.Plan}}
}

// observed decides the next attempt of an open operation.
func (m Machine) observed(s Uncertain, in Observed, now time.Time) (State, []Action) {
	spacing := m.Spacing(s.Plan)
	s.Progress.OrphanedSince = since(s.Progress.OrphanedSince, in.Standing == Orphaned, now)
	s.Progress.WaitingSince = since(s.Progress.WaitingSince, in.Standing == WaitingForNode, now)
	s.nodeGoneSince = since(s.nodeGoneSince, in.NodeGone, now)
	s.Operation = s.withTopology(in, spacing, now)

	if cause := s.expiry(in, now); cause != "" {
		return m.abandon(s.Operation, ReportExpired, cause)
	}
	if in.Standing == WaitingForNode {
		s.BusySince = time.Time{}
		return s, []Action{Requeue{Delay: DelayExactly, After: m.RetryMax}}
	}
	if actions := s.leaveLostNode(in, spacing, now); actions != nil {
		return s, actions
	}
	if delay := s.takeoverDelay(in.Standing, now); delay > 0 {
		return s, []Action{Requeue{Delay: DelayExactly, After: delay}}
	}

	if in.Err != nil {
		return s, []Action{RecordEvent{EventFailed(in.Err)}, Requeue{}}
	}
	return s, []Action{s.NextRequest(in.Plan, now)}
}

// expiry returns why the operation is given up, or "" if it continues.
func (op Operation) expiry(in Observed, now time.Time) string {
	progress := op.Progress
	if hasLasted(progress.OrphanedSince, maxIdle, now) || hasLasted(progress.WaitingSince, maxIdle, now) {
		return "the PVC has not needed it here for 24 hours"
	}

	// If the class has changed, the request was probably wrong, and with some drivers each call for it
	// makes other claims fail. Only a call that was cut off is likely to have created a volume.
	isWorthRepeating := progress.CutOff && !hasLasted(progress.OrphanedSince, maxRequestAge, now)
	if in.Standing == Orphaned && in.Changed && !isWorthRepeating {
		return "the PVC no longer needs it, and its StorageClass has changed"
	}
	return ""
}

// leaveLostNode returns the actions that send the claim back to the scheduler, now or after a wait. It
// returns nil if the selected node exists, or if the driver may still be creating the volume for it.
func (op Operation) leaveLostNode(in Observed, spacing time.Duration, now time.Time) []Action {
	switch {
	case !in.NodeGone:
		// The selected node exists, or the claim has none.
		return nil
	case in.Changed:
		// The recorded request is no longer wanted, so there is nothing to wait for.
	case op.mustRepeatRecordedRequest(now):
		// The driver may still be creating the volume, so a request for another node could leak it.
		return nil
	case !hasLasted(op.nodeGoneSince, spacing, now):
		// The node has only just gone, and may register again.
		return []Action{Requeue{Delay: DelayExactly, After: op.nodeGoneSince.Add(spacing).Sub(now)}}
	}

	gone := fmt.Errorf("the selected node %q no longer exists", in.SelectedNode)
	return []Action{RecordEvent{EventFailed(gone)}, UnsetNode{in.SelectedNode}}
}

// takeoverDelay returns how much longer the first call after Machine.recovered has to wait.
func (op Operation) takeoverDelay(standing Standing, now time.Time) time.Duration {
	switch {
	case now.Before(op.notBefore):
		// The driver needs time to see the volume of another pod's last call, or may create a second.
		return op.notBefore.Sub(now)
	case standing == Orphaned && now.Before(op.orphanNotBefore):
		// An orphaned restore waits for the snapshotter, which may be about to delete the snapshot.
		return op.orphanNotBefore.Sub(now)
	}
	return 0
}

// withTopology returns the operation with an updated time limit for repeating its request,
// depending on whether the request's topology still applies.
func (op Operation) withTopology(in Observed, spacing time.Duration, now time.Time) Operation {
	outdated := in.NodeGone || in.topology == topologyOutdated
	switch {
	case !outdated && in.topology == topologyUnknown:
		// The topology was not or could not be compared, so what was known before still holds.
		return op
	case !outdated:
		// The request fits the cluster, so no time limit applies to its repeats.
		op.repeatUntil = time.Time{}
	case !op.repeatUntil.IsZero():
		// The topology was outdated before, and the time limit is not prolonged.
	case op.Recovered && !op.topologySeen:
		// The topology was already outdated at the takeover, so the limit is short. To free such a
		// claim, operators restart external-provisioner, which then forgets the topology.
		op.repeatUntil = now.Add(spacingsToSettle * spacing)
	default:
		// The topology has just become outdated. The driver gets time to finish the volume there.
		op.repeatUntil = now.Add(maxRequestAge)
	}
	op.topologySeen = true
	return op
}

// mustRepeatRecordedRequest reports whether the request must be repeated even if its topology is
// outdated. The driver may still be creating the volume there, so a request for another topology
// would get AlreadyExists forever, or create a second volume.
func (op Operation) mustRepeatRecordedRequest(now time.Time) bool {
	inTime := op.repeatUntil.IsZero() || now.Before(op.repeatUntil)
	return !op.Calls.idle && !op.Plan.isLocal() && inTime
}

// NextRequest chooses between the recorded request and the request of the current plan. current is
// nil if no plan can be made now.
func (op Operation) NextRequest(current *Plan, now time.Time) PrepareCall {
	recorded := op.Plan
	if current == nil {
		return PrepareCall{Plan: recorded}
	}

	changed := classOrNodeChanged(recorded, current) || attributesChanged(recorded, current)
	renew := op.Calls.LastFinal || hasLasted(op.Progress.RequestedAt, maxRequestAge, now)
	if isOutdated(recorded, current.Request.GetAccessibilityRequirements()) {
		renew = !op.mustRepeatRecordedRequest(now)
	}
	if changed || renew {
		return PrepareCall{Plan: current, Replaces: requestsDiffer(recorded, current), Changed: changed}
	}

	// The recorded request is repeated, but with the current objects. A Lease stores only some of
	// their fields, and only the StorageClass may choose the Secrets.
	kept := *recorded
	kept.Claim = current.Claim
	kept.Class = current.Class
	kept.VAC = current.VAC
	kept.Secrets = current.Secrets
	kept.SourcePlace = current.SourcePlace
	kept.SourceBytes = current.SourceBytes
	return PrepareCall{Plan: &kept}
}

// retried begins another call of an open operation. The request is written to the Lease first.
func (m Machine) retried(op Operation, in Retried, now time.Time) (State, []Action) {
	var actions []Action
	if progress := &op.Progress; in.Replaces {
		// Only a call that was cut off is likely to have created a volume that nobody knows about.
		if progress.CutOff && !progress.ReplacementReported {
			progress.ReplacementReported = true
			actions = append(actions, m.reportReplaced(op.Plan))
		}
		progress.Replaced = true
		progress.RequestedAt = now
		progress.ClassReplaced = progress.ClassReplaced ||
			classChanged(op.Plan, in.Plan) || attributesChanged(op.Plan, in.Plan)
		progress.TopologyReplaced = progress.TopologyReplaced ||
			!maps.Equal(op.Plan.FirstTopology(), in.Plan.FirstTopology())
	}
	if in.Replaces || in.Changed {
		op.repeatUntil = time.Time{}
	}

	op.Plan = in.Plan
	op.Blocked = Blocked{}
	return Creating{op}, append(actions, RecordOperation{})
}

// since returns when a condition began to hold, given the previous result as start. It returns zero
// if the condition does not hold now.
func since(start time.Time, holds bool, now time.Time) time.Time {
	switch {
	case !holds:
		return time.Time{}
	case start.IsZero():
		return now
	}
	return start
}

func hasLasted(start time.Time, d time.Duration, now time.Time) bool {
	return !start.IsZero() && now.Sub(start) >= d
}

// SecretsChanged returns why the provisioner Secret of a recovered plan must not be used, or "" if
// it may be used. The plan's StorageClass must still name that Secret. Otherwise, a user with
// permission to write Leases could choose the Secret that the driver gets.
//
// class and claim are the current versions of the plan's objects, or nil if they do not exist.
func (s Settings) SecretsChanged(
	plan *Plan, class *storagev1.StorageClass, claim *corev1.PersistentVolumeClaim, translator Translator,
) string {
	switch {
	case plan.Secrets.Provisioner == nil:
		return ""
	case class == nil:
		return fmt.Sprintf("StorageClass %q, which names its secrets, does not exist", plan.Class.Name)
	}

	translated, err := s.TranslateClass(class, translator)
	if err != nil {
		return fmt.Sprintf("StorageClass %q cannot be translated: %v", plan.Class.Name, err)
	}

	names := secret.Names{PVName: plan.VolumeName(), ClaimName: plan.Claim.Name, ClaimNamespace: plan.Claim.Namespace}
	if claim != nil {
		names.ClaimAnnotations = claim.Annotations
	}
	ref, err := secret.Resolve(secret.Provisioner, translated.Parameters, names)
	switch {
	case err != nil:
		return fmt.Sprintf("the secrets of StorageClass %q cannot be resolved: %v", plan.Class.Name, err)
	case ref == nil || *ref != *plan.Secrets.Provisioner:
		return fmt.Sprintf("StorageClass %q names different Secrets than when the operation began",
			plan.Class.Name)
	}
	return ""
}
