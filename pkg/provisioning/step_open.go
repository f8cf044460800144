package provisioning

import (
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/secret"
)

// An operation consists of all CreateVolume calls for one claim, and is recorded in a Lease. It is
// "open" once a call has ended without a final answer, such as after a timeout. Its volume may then
// exist, and only a response reveals the handle, so the request is repeated within these limits. An
// operation is "orphaned" if its claim no longer needs the volume.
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
	// OrphanedSince is when the operation was found to be orphaned. It is zero while it is not.
	OrphanedSince time.Time `json:"orphanedSince,omitzero"`
	// Unattended reports that another provisioner may have served the claim, so the volume may hold
	// data that its user has retained. Such an operation never deletes a volume.
	Unattended bool `json:"unattended,omitempty"`
	// HistoryLost reports that the operation is unattended because the API server couldn't tell whether
	// its PersistentVolume had existed.
	HistoryLost bool `json:"historyLost,omitempty"`
	// EndsAt is set once the operation has finished. Its record stays until that time, only to
	// delay the deletion of the volume.
	EndsAt time.Time `json:"endsAt,omitzero"`
}

// IsOrphaned reports whether the operation has been found to be orphaned.
func (p Progress) IsOrphaned() bool { return !p.OrphanedSince.IsZero() }

// withUnsavedVolume returns the progress after the API server has refused the PersistentVolume. The
// Lease doesn't store the handle, so a restart or a new request loses the driver's response, just as
// if the call had been cut off. Each request that replaces the current one may leave a volume
// behind, so the administrator must be told again.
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
	// Versions are those of the caches of that process, when it last wrote the record.
	Versions Versions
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

// IsOrphaned reports whether the claim is gone (nil), is being deleted, or is bound. The result is
// true for every healthy, bound claim: it means that any operation for that claim is orphaned.
func IsOrphaned(claim *corev1.PersistentVolumeClaim) bool {
	return claim == nil || claim.DeletionTimestamp != nil || claim.Spec.VolumeName != ""
}

// StandingOf returns whether the claim of an open operation still needs its volume. claim and class
// are nil if they are gone. ownNode is the node of this process with --node-deployment, or else "".
func StandingOf(
	recorded *Plan, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, ownNode string,
) Standing {
	if IsOrphaned(claim) {
		return Orphaned
	}

	needsNode := recorded.SelectedNode != ""
	if class != nil {
		needsNode = WaitsForConsumer(class)
	}
	if selectedNode := volume.SelectedNode(claim); needsNode && selectedNode == "" ||
		ownNode != "" && selectedNode != ownNode {
		// The scheduler has yet to select a node, or the claim is not assigned to this node.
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
		// The controller gives up, for example because too many operations are orphaned.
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
		// The operation is orphaned, and another PersistentVolume has the directory or the handle of
		// its volume, or has had it. That PersistentVolume is responsible for the data, so nothing leaks.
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

// resumeRecovered continues the operation of an earlier process.
func (m Machine) resumeRecovered(in Recovered, now time.Time) (State, []Action) {
	op := Operation{Plan: in.Plan, Recorded: !in.Unprotected, Recovered: true, Progress: in.Progress}
	// The earlier process may have stopped during a call. If it has saved the PersistentVolume, a
	// call can be running only if the Lease says that one was cut off.
	if in.PV == "" || in.Progress.CutOff {
		op = op.withCutOffCall(in.Takeover.CutOffAt)
	}

	deletableAt := m.holdUntil(op)
	finished := !in.Progress.EndsAt.IsZero()
	if finished && in.Progress.EndsAt.Before(deletableAt) {
		// A restart must not extend the wait before the volume may be deleted.
		deletableAt = in.Progress.EndsAt
	}

	switch {
	case in.PV != "":
		// The earlier process has saved the PersistentVolume, so only the record remains to be ended.
		return Saved{Claim: in.Plan.Claim, PV: in.PV}, []Action{EndOperation{deletableAt}, ReleaseSource{in.Plan}}
	case finished:
		// The operation had finished, but somebody has since removed its PersistentVolume, and may
		// have kept the volume on purpose. Repeating the request could get that volume deleted.
		return nil, []Action{EndOperation{}, ReleaseSource{in.Plan}}
	}

	// Until the driver answers, it is assumed to be busy with an earlier call.
	op.Calls = unknownCalls(now)
	op.BusySince = now
	op.Progress.Open = true
	op.RecordedAt = in.Takeover.Versions
	op.recordUnchecked = !in.Takeover.At.IsZero() // The marker of a pre-release comes without a takeover.

	delayEnds := in.Takeover.At.Add(min(m.CreateTimeout(in.Plan.Request), maxTakeoverDelay))
	if in.Takeover.OtherPod {
		op.notBefore = delayEnds
	}

	// If the driver has responded to every call with an error, as it does during an outage of its
	// backend, the restore from a snapshot probably starts only with the next call. The snapshotter
	// may have restarted too, and may be about to delete the snapshot. Some drivers no longer find a
	// volume once its snapshot is gone. No claim is waiting for an orphaned operation, so its next
	// call is delayed to give the snapshotter time to act.
	respondedToAll := in.Progress.Open && !in.Progress.CutOff
	if respondedToAll && in.Plan.Request.GetVolumeContentSource().GetSnapshot() != nil {
		op.orphanNotBefore = delayEnds
	}

	// ReleaseSource starts watching a source snapshot, which keeps its finalizer while it is needed.
	return Uncertain{op}, []Action{ReleaseSource{in.Plan}}
}

// observed decides the next attempt of an open operation, after its claim has been read again.
func (m Machine) observed(s Uncertain, in Observed, now time.Time) (State, []Action) {
	spacing := m.Spacing(s.Plan)
	s.Plan = s.Plan.WithPasswords(in.mountOptions)
	s.Progress.OrphanedSince = trueSince(s.Progress.OrphanedSince, in.Standing == Orphaned, now)
	s.Progress.WaitingSince = trueSince(s.Progress.WaitingSince, in.Standing == WaitingForNode, now)
	s.nodeGoneSince = trueSince(s.nodeGoneSince, in.NodeGone, now)
	s.Operation = s.withRepeatLimit(in, spacing, now)
	s.recordUnchecked = false // From now on, this process sees what becomes of the claim.
	if in.HistoryLost {
		s.Progress.Unattended = true
		s.Progress.HistoryLost = true
	}

	if s.mayOverwrite(in.Standing) {
		return m.abandon(s.Operation, ReportUnattended,
			fmt.Sprintf("%v, which a repeat of the request could overwrite", s.Progress.WhyUnattended()))
	}
	if cause := s.expiry(in, spacing, now); cause != "" {
		return m.abandon(s.Operation, ReportExpired, cause)
	}
	// This comes after expiry, which needs to know how long the wait has lasted until now.
	s.classMissingSince = trueSince(s.classMissingSince, in.classMissing && in.Standing != Orphaned, now)

	if in.Standing == WaitingForNode {
		// No call is sent while the claim waits for a node that this process serves.
		s.BusySince = time.Time{}
		return s, []Action{Requeue{Delay: DelayExactly, After: m.RetryMax}}
	}
	if actions := s.rescheduleIfNodeGone(in, spacing, now); actions != nil {
		return s, actions
	}
	if remaining := s.takeoverDelay(in.Standing, now); remaining > 0 {
		return s, []Action{Requeue{Delay: DelayExactly, After: remaining}}
	}

	if in.Err != nil {
		return s, []Action{RecordEvent{EventFailed(in.Err)}, Requeue{}}
	}
	return s, []Action{s.NextRequest(in.Plan, now)}
}

// expiry returns why the operation is given up, or "" if it continues.
func (op Operation) expiry(in Observed, spacing time.Duration, now time.Time) string {
	progress := op.Progress
	if hasLasted(progress.OrphanedSince, maxIdle, now) || hasLasted(progress.WaitingSince, maxIdle, now) {
		return "the PVC has not needed it here for 24 hours"
	}

	// The class may have been deleted because it names existing storage, which a repeat would get erased.
	// A short wait doesn't count, because tools delete a class and its claims together.
	hasWaitedForClass := hasLasted(op.classMissingSince, spacingsToSettle*spacing, now)
	isClassBack := !in.classMissing && !in.Changed
	if in.Standing == Orphaned && hasWaitedForClass && !isClassBack {
		return "the PVC no longer needs it, and the request is not repeated because its StorageClass was deleted " +
			"and may have named existing storage"
	}

	// If the class of an orphaned operation has changed, the recorded request was probably wrong. With
	// some drivers, each call with a wrong request makes other claims fail. The request is therefore
	// repeated only if a call was cut off, because only such a call is likely to have created a volume.
	isWorthRepeating := progress.CutOff && !hasLasted(progress.OrphanedSince, maxRequestAge, now)
	if in.Standing == Orphaned && in.Changed && !isWorthRepeating {
		return "the PVC no longer needs it, and its StorageClass has changed"
	}
	return ""
}

// rescheduleIfNodeGone returns the actions that send the claim back to the scheduler, now or later.
// It returns nil if the selected node exists, or if the driver may still be creating the volume.
func (op Operation) rescheduleIfNodeGone(in Observed, spacing time.Duration, now time.Time) []Action {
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

// takeoverDelay returns how much longer the first call must wait after a takeover from another process.
func (op Operation) takeoverDelay(standing Standing, now time.Time) time.Duration {
	switch {
	case now.Before(op.notBefore):
		// The driver may create a second volume unless it has time to see the one from the other pod.
		return op.notBefore.Sub(now)
	case standing == Orphaned && now.Before(op.orphanNotBefore):
		// An orphaned restore waits for the snapshotter, which may be about to delete the snapshot.
		return op.orphanNotBefore.Sub(now)
	}
	return 0
}

// withRepeatLimit returns the operation with an updated repeatUntil. That is the time limit for
// repeating a request whose topology is outdated, for example because its node is gone.
func (op Operation) withRepeatLimit(in Observed, spacing time.Duration, now time.Time) Operation {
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
	case op.Recovered && !op.topologyCompared:
		// The topology was already outdated when this process took over, so the limit is short.
		// Administrators are used to freeing such a claim with a restart, because that makes
		// external-provisioner forget the topology.
		op.repeatUntil = now.Add(spacingsToSettle * spacing)
	default:
		// The topology has just become outdated. The driver gets time to finish the volume there.
		op.repeatUntil = now.Add(maxRequestAge)
	}
	op.topologyCompared = true
	return op
}

// mustRepeatRecordedRequest reports whether the request must be repeated even if its topology is
// outdated. While the driver may still be creating the volume, a request for another topology would
// get AlreadyExists forever, or create a second volume. Storage that is local to the selected node
// is exempt, because it is lost with that node.
func (op Operation) mustRepeatRecordedRequest(now time.Time) bool {
	inTime := op.repeatUntil.IsZero() || now.Before(op.repeatUntil)
	return !op.Calls.driverIdle && !op.Plan.isLocal() && inTime
}

// NextRequest chooses between the recorded request and the request of the current plan. current is
// nil if no plan can be made now.
func (op Operation) NextRequest(current *Plan, now time.Time) PrepareCall {
	recorded := op.Plan
	if current == nil {
		return PrepareCall{Plan: recorded}
	}

	// The current plan is used if the class, the VolumeAttributesClass or the node has changed. It
	// is also used after a final error or after maxRequestAge. If the recorded topology is outdated,
	// mustRepeatRecordedRequest decides instead of these last two conditions.
	changed := classOrNodeChanged(recorded, current) || attributesChanged(recorded, current)
	mayReplace := op.Calls.LastFinal || hasLasted(op.Progress.RequestedAt, maxRequestAge, now)
	if isOutdated(recorded, current.Request.GetAccessibilityRequirements()) {
		mayReplace = !op.mustRepeatRecordedRequest(now)
	}
	if changed || mayReplace {
		return PrepareCall{Plan: current, Replaces: requestsDiffer(recorded, current), Changed: changed}
	}

	// The recorded request is repeated with the current objects, because a Lease stores only some of
	// their fields. The Secrets are current too, because only the StorageClass may choose them.
	repeated := *recorded
	repeated.Claim = current.Claim
	repeated.Class = current.Class
	repeated.VAC = current.VAC
	repeated.Secrets = current.Secrets
	repeated.SourcePlace = current.SourcePlace
	repeated.SourceBytes = current.SourceBytes
	return PrepareCall{Plan: &repeated}
}

// NeedsLatestSecret reports whether the next CreateVolume call must not rely on a cached Secret. Only
// such a call can confirm a final error. An orphaned operation is given up after a while, so it can't
// wait for an outdated entry to expire.
func (op Operation) NeedsLatestSecret() bool {
	return op.Calls.LastFinal || op.Calls.secretInDoubt || op.Progress.IsOrphaned()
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

// trueSince returns since when a condition has been true, or zero if it is false now. start is the
// result of the previous call.
func trueSince(start time.Time, isTrue bool, now time.Time) time.Time {
	switch {
	case !isTrue:
		return time.Time{}
	case start.IsZero():
		return now
	}
	return start
}

func hasLasted(start time.Time, d time.Duration, now time.Time) bool {
	return !start.IsZero() && now.Sub(start) >= d
}

// SecretsChanged returns why the provisioner Secret of a plan from a Lease must not be used, or ""
// if it may be used. The plan's StorageClass must still name that Secret. Without this check, a user
// with permission to write Leases could choose the Secret that the driver gets.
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
