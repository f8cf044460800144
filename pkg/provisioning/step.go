package provisioning

import (
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

const (
	// reportStuckEvery is the minimum interval of events about an operation that cannot be continued.
	reportStuckEvery = 5 * time.Minute
	// refusedFor is how long the API server must refuse the PersistentVolume of a deleted claim before its volume is deleted. The reason may be
	// temporary, such as missing permissions. An invalid PersistentVolume is not retried.
	refusedFor = time.Minute
)

// Machine is the state machine for the volume of a claim. It has configuration only.
type Machine struct {
	// Driver is the name of the driver for events.
	Driver string
	// RetryMax is the longest backoff (--retry-interval-max). Up to five minutes, it is also the pause after an infeasible request.
	RetryMax time.Duration
	// CreateTimeout returns the timeout of the CreateVolume call with this request.
	CreateTimeout func(*csi.CreateVolumeRequest) time.Duration
}

// Step returns the next state, and the actions to carry out in their order. ARCHITECTURE.md has a diagram of the transitions.
func (m Machine) Step(s State, in Input, now time.Time) (State, []Action) {
	switch s := s.(type) {
	case Beginning:
		return m.stepBeginning(s, in, now)
	case Creating:
		return m.stepCreating(s, in, now)
	case Uncertain:
		return m.stepUncertain(s, in, now)
	case Unsaved:
		return m.stepUnsaved(s, in, now)
	case AwaitingNode:
		if in, ok := in.(NodeUnset); ok {
			return nil, afterNodeUnset(in)
		}
	case nil, Skipped, Blocked, Saved:
	}
	return m.stepWithoutOperation(s, in, now)
}

func (m Machine) stepWithoutOperation(s State, in Input, now time.Time) (State, []Action) {
	switch in := in.(type) {
	case Planned:
		return Beginning{Operation: Operation{Plan: in.Plan, Progress: Progress{RequestedAt: now}}}, []Action{RecordOperation{}}
	case Ignored:
		if in.Source == nil {
			return Skipped{Claim: in.Claim}, []Action{Requeue{}}
		}
		if skipped, ok := s.(Skipped); ok && skipped.Populator {
			return s, nil // the event is recorded already
		}
		return Skipped{Claim: in.Claim, Populator: true}, []Action{RecordEvent{eventPopulator(in.Source.Kind, in.Source.Name)}}
	case Failed:
		return m.failed(in, nil, now)
	case Recovered:
		return m.recovered(in, now)
	case NotNeeded:
		return nil, nil
	}
	return s, nil
}

func (m Machine) stepBeginning(s Beginning, in Input, now time.Time) (State, []Action) {
	switch in := in.(type) {
	case Recorded:
		s.Recorded = !in.Unprotected
		return Creating{s.Operation}, []Action{CreateVolume{}}
	case Resumed:
		return s, []Action{RecordOperation{}}
	case RecordingDelayed:
		if s.Cause == in.Err.Error() {
			return s, nil
		}
		s.Cause = in.Err.Error()
		return s, []Action{RecordEvent{EventNotRecorded(in.Err)}}
	case Withdrawn, Interrupted:
		return nil, []Action{WithdrawOperation{}, Requeue{}}
	case Recovered: // that operation may have created a volume, and this one has not
		return m.recovered(in, now)
	}
	return s, nil
}

// recovered continues the operation of an earlier process.
func (m Machine) recovered(in Recovered, now time.Time) (State, []Action) {
	op := Operation{Plan: in.Plan, Recorded: !in.Unprotected, Recovered: true, Progress: in.Progress}
	if in.PV == "" || in.Progress.CutOff { // a process that has saved the PersistentVolume had no call running
		op = op.cutOff(in.Takeover.CutOffAt)
	}
	hold, finished := m.holdUntil(op), !in.Progress.EndsAt.IsZero()
	if finished && in.Progress.EndsAt.Before(hold) { // a restart does not prolong the wait
		hold = in.Progress.EndsAt
	}
	switch {
	case in.PV != "":
		return Saved{Claim: in.Plan.Claim, PV: in.PV}, []Action{EndOperation{hold}, ReleaseSource{in.Plan}}
	case finished: // somebody has removed the PersistentVolume since, and may have kept the volume
		return nil, []Action{EndOperation{}, ReleaseSource{in.Plan}}
	}
	// Until the driver answers, it is assumed to be busy with an earlier call.
	op.Calls, op.BusySince = unknownCalls(now), now
	op.Progress.Open = true
	delayEnds := in.Takeover.At.Add(min(m.CreateTimeout(in.Plan.Request), maxTakeoverDelay))
	if in.Takeover.OtherPod {
		op.notBefore = delayEnds
	}
	// If the driver has responded to every call, as it does during an outage of its backend, the next call probably starts
	// the restore. A snapshotter that has restarted with us may be about to delete the snapshot, and some drivers no longer
	// find a volume once its source is gone. Nobody is waiting for an orphan, so it lets the snapshotter go first.
	respondedToAll := in.Progress.Open && !in.Progress.CutOff
	if respondedToAll && in.Plan.Request.GetVolumeContentSource().GetSnapshot() != nil {
		op.orphanNotBefore = delayEnds
	}
	// The source keeps its finalizer for now, but is watched from here on.
	return Uncertain{op}, []Action{ReleaseSource{in.Plan}}
}

// cutOff returns the operation after a call that was cut off at that time; zero for none.
func (op Operation) cutOff(at time.Time) Operation {
	if !at.IsZero() {
		op.cutOffAt, op.Progress.CutOff = at, true
	}
	return op
}

// holdUntil returns from when on the volume may be deleted. Until then a driver without a lock for each name may finish a
// call that was cut off, and so create the volume again.
func (m Machine) holdUntil(op Operation) time.Time {
	if op.cutOffAt.IsZero() {
		return time.Time{}
	}
	return op.cutOffAt.Add(spacingsToSettle * m.Spacing(op.Plan))
}

func (m Machine) stepCreating(s Creating, in Input, now time.Time) (State, []Action) {
	op := s.Operation
	switch in := in.(type) {
	case Recorded:
		s.Recorded = !in.Unprotected
		return s, []Action{CreateVolume{}}
	case Withdrawn:
		return Uncertain(s), []Action{Requeue{}}
	case Created:
		op.Calls, op.BusySince, op.rejected = Calls{}, time.Time{}, rejectedPV{}
		return Unsaved{Operation: op, PV: in.PV, Handle: in.Handle}, []Action{SavePV{}}
	case Failed:
		return m.callFailed(op, in, now)
	case VolumeInUse:
		return m.volumeInUse(op.Plan, in, now)
	case Abandoned:
		return m.abandon(op, in.Reason, in.Cause)
	case Interrupted:
		op.Calls, op.Progress.Open = unknownCalls(now), true
		return Uncertain{op.cutOff(now)}, []Action{Requeue{}}
	}
	return s, nil
}

// callFailed handles a CreateVolume call that failed or was not sent.
func (m Machine) callFailed(op Operation, in Failed, now time.Time) (State, []Action) {
	if in.Call != nil {
		op.Calls = op.Calls.after(*in.Call, now)
		op.BusySince = since(op.BusySince, outcome.Busy(in.Err), now)
		if in.Call.CutOff {
			op = op.cutOff(now)
		}
	}
	if !op.Calls.Unanswered {
		return m.failed(in, op.Plan, now)
	}
	op.Progress.Open = true
	op.Progress.OrphanedSince = since(op.Progress.OrphanedSince, in.Deleted, now)
	event, next := EventFailed(in.Err), Action(Requeue{})
	switch {
	case in.Call == nil:
	case op.returnsToRejected(in, m.Spacing(op.Plan)):
		return op.returnToRejected(in.Err)
	case in.Deleted && op.Calls.settledBy(*in.Call, m.Spacing(op.Plan)):
		return m.abandon(op, ReportFailed, fmt.Sprintf("the PVC no longer needs it, and the last call failed: %v", in.Err))
	case in.Deleted:
	case in.Call.Outcome == outcome.Reschedule:
		next = UnsetNode{op.Plan.SelectedNode}
	case !op.repeatUntil.IsZero() && op.mustRepeatRecordedRequest(now):
		event, next = eventRepeatsOutdated(in.Err), Requeue{Delay: delayAfter(in.Err)}
	case !op.nodeGoneSince.IsZero(): // the claim is rescheduled then, however long its backoff is
		next = Requeue{Delay: DelayExactly, After: op.nodeGoneSince.Add(m.Spacing(op.Plan)).Sub(now)}
	case op.Calls.LastFinal && outcome.Slow(in.Err):
		op.Blocked, event = m.blocked(op.Plan, in, now), eventInfeasible(in.Err)
	case in.Call.Code == codes.AlreadyExists && op.Progress.Replaced:
		event = eventEarlierVolume(op.Progress, in.Err)
	default:
		next = Requeue{Delay: delayAfter(in.Err)}
	}
	return Uncertain{op}, []Action{RecordEvent{event}, next}
}

func (m Machine) blocked(plan *Plan, in Failed, now time.Time) Blocked {
	return Blocked{Plan: plan, Until: now.Add(backoff.Pause(m.RetryMax)), SecretVersion: in.SecretVersion}
}

// abandon ends an operation whose volume may exist. The report comes first, so that a crash cannot lose both.
func (m Machine) abandon(op Operation, reason ReportReason, cause string) (State, []Action) {
	return nil, []Action{m.LookFor(op.Plan, reason, cause), EndOperation{}, ReleaseSource{op.Plan}}
}

func afterNodeUnset(in NodeUnset) []Action {
	if in.Removed {
		return nil // the update queues the claim
	}
	return []Action{Requeue{}}
}

// failed handles a failure after which no call is running and no volume exists. plan is that of the operation; nil for none.
func (m Machine) failed(in Failed, plan *Plan, now time.Time) (State, []Action) {
	var actions []Action
	node := volume.SelectedNode(in.Claim)
	if plan != nil {
		actions, node = append(actions, EndOperation{}), plan.SelectedNode
	}
	switch {
	// This comes first, because a request that is invalid on one node may be valid on the node of its source.
	case outcome.Of(in.Err) == outcome.Reschedule && node != "":
		return AwaitingNode{Claim: in.Claim, Node: node}, append(actions, RecordEvent{EventFailed(in.Err)}, UnsetNode{node})
	case outcome.Slow(in.Err) && plan != nil:
		return m.blocked(plan, in, now), append(actions, RecordEvent{eventInfeasible(in.Err)}, Requeue{})
	}
	return nil, append(actions, RecordEvent{EventFailed(in.Err)}, Requeue{Delay: delayAfter(in.Err)})
}

// volumeInUse ends an operation for which the driver has returned another claim's volume, or one that may be imported.
// The driver has just one volume under that name, so an earlier call that got no answer cannot have made a second.
func (m Machine) volumeInUse(plan *Plan, in VolumeInUse, now time.Time) (State, []Action) {
	err := &outcome.Error{Outcome: outcome.Failed, Slow: outcome.Slow(in.Err), Err: in.Err}
	next, actions := m.failed(Failed{Claim: plan.Claim, Err: err, SecretVersion: in.SecretVersion}, plan, now)
	if plan.MayBeImported(in.Err) { // The report comes first, so that a crash cannot lose both it and the record.
		actions = append([]Action{m.reportTooSmall(plan, in.Err)}, actions...)
	}
	return next, append(actions, ReleaseSource{plan})
}

func delayAfter(err error) Delay {
	if outcome.Busy(err) {
		return DelayBusy
	}
	return DelayBackoff
}

func (m Machine) stepUncertain(s Uncertain, in Input, now time.Time) (State, []Action) {
	switch in := in.(type) {
	case Observed:
		return m.observed(s, in, now)
	case Retried:
		return m.retried(s.Operation, in, now)
	case NodeUnset:
		return s, afterNodeUnset(in)
	case Abandoned:
		return m.abandon(s.Operation, in.Reason, in.Cause)
	case Failed:
		return s, []Action{RecordEvent{EventFailed(in.Err)}, Requeue{}}
	case PVExists:
		actions := []Action{EndOperation{m.holdUntil(s.Operation)}, ReleaseSource{s.Plan}, Requeue{Delay: DelayExactly}}
		return Saved{Claim: s.Plan.Claim, PV: in.Name}, actions
	case VolumeInUse: // the directory is deleted with that PersistentVolume, so nothing leaks
		return nil, []Action{EndOperation{}, ReleaseSource{s.Plan}}
	case OperationEnded:
		return nil, m.operationEnded(in, s.Operation, "")
	case Stuck:
		actions := []Action{Requeue{Delay: DelayExactly, After: reportStuckEvery}}
		if now.Sub(s.ReportedAt) >= reportStuckEvery {
			s.ReportedAt = now
			actions = append(actions, RecordEvent{EventStuck(m.Driver, s.Plan.VolumeName(), in.Cause)})
		}
		return s, actions
	}
	return s, nil
}

func (m Machine) stepUnsaved(s Unsaved, in Input, now time.Time) (State, []Action) {
	switch in := in.(type) {
	case PVExists:
		return Saved{Claim: s.Plan.Claim, PV: in.Name}, m.saved(s, in)
	case PVRefused:
		return m.refused(s, in, now)
	case Observed:
		return s.reopen()
	case Recorded: // The operation has returned to its rejected PersistentVolume.
		s.Recorded = !in.Unprotected
		return s, []Action{SavePV{}}
	case VolumeInUse:
		return m.volumeInUse(s.Plan, in, now)
	case VolumeExtra:
		s.Progress.OrphanedSince = since(s.Progress.OrphanedSince, true, now)
		return m.discard(s, DeleteVolume{Extra: true}, in.Err, now)
	case VolumeDeleted:
		if in.Err != nil {
			delay := backoff.Delay(time.Second, m.RetryMax, s.failedDeletes)
			s.failedDeletes++
			return s, []Action{Requeue{Delay: DelayExactly, After: delay}}
		}
		return nil, []Action{EndOperation{}, ReleaseSource{s.Plan}}
	case Abandoned:
		return m.abandon(s.Operation, in.Reason, in.Cause)
	case OperationEnded:
		return nil, m.operationEnded(in, s.Operation, s.Handle)
	case Withdrawn, Interrupted:
		return s, []Action{Requeue{}}
	}
	return s, nil
}

func (m Machine) saved(s Unsaved, in PVExists) (actions []Action) {
	switch {
	case in.Retained:
		actions = append(actions, m.reportUnattended(s.Plan, s.Handle))
	case in.Orphaned && s.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain:
		actions = append(actions, m.reportRetained(s.Plan, s.Handle))
	}
	actions = append(actions, EndOperation{m.holdUntil(s.Operation)})
	if in.Claim != nil {
		actions = append(actions, RecordEvent{eventSucceeded(in.Name)})
	}
	if in.Claim == nil || in.Claim.Spec.VolumeName != "" { // this may have been the last update of the claim
		actions = append(actions, Requeue{Delay: DelayExactly})
	}
	return append(actions, ReleaseSource{s.Plan})
}

// refused handles a PersistentVolume that the API server does not accept. It is retried while the claim lives. If the claim
// is deleted and the reclaim policy is Delete, the volume is deleted.
func (m Machine) refused(s Unsaved, in PVRefused, now time.Time) (State, []Action) {
	s.Progress = s.Progress.withUnsavedVolume()
	s.RefusedSince = since(s.RefusedSince, in.Unwanted, now)
	s.Progress.OrphanedSince = since(s.Progress.OrphanedSince, in.Orphaned, now)
	switch {
	case in.Unwanted && in.Invalid, hasLasted(s.RefusedSince, refusedFor, now):
		return m.discard(s, DeleteVolume{}, in.Err, now)
	case hasLasted(s.Progress.OrphanedSince, maxIdle, now):
		return m.abandon(s.Operation, ReportExpired, fmt.Sprintf("the PersistentVolume could not be saved for 24 hours: %v", in.Err))
	}
	return s, []Action{RecordEvent{eventNotSaved(s.PV.Name, in.Err)}, Requeue{}}
}

// discard deletes a volume that gets no PersistentVolume because of cause.
func (m Machine) discard(s Unsaved, deletion DeleteVolume, cause error, now time.Time) (State, []Action) {
	next := Action(deletion)
	switch until := m.holdUntil(s.Operation); {
	case s.Progress.Unattended:
		return m.abandon(s.Operation, ReportUnattended, fmt.Sprintf("%v; and %v", ErrUnattended, cause))
	case hasLasted(s.Progress.OrphanedSince, maxIdle, now):
		return m.abandon(s.Operation, ReportExpired, fmt.Sprintf("the volume could not be deleted for 24 hours; and %v", cause))
	case now.Before(until):
		next = Requeue{Delay: DelayExactly, After: until.Sub(now)}
	}
	return s, []Action{RecordEvent{eventNotSaved(s.PV.Name, cause)}, next}
}

// operationEnded returns the actions for an operation that an administrator has ended, or that another process continues. handle is the volume
// handle, empty if it is unknown.
func (m Machine) operationEnded(in OperationEnded, op Operation, handle string) []Action {
	actions := []Action{EndOperation{}}
	if in.ByAdministrator {
		actions = append(actions, RecordEvent{eventForgotten(m.Driver, op.Plan.VolumeName(), handle)}, ReleaseSource{op.Plan})
	}
	return append(actions, Requeue{})
}

// Spacing returns the unit of the waits for a call that may still be running: its deadline, at most a minute.
func (m Machine) Spacing(plan *Plan) time.Duration {
	return min(m.CreateTimeout(plan.Request), maxSpacing)
}
