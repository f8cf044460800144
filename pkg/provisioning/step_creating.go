package provisioning

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// stepCreating handles an input while a CreateVolume call is running or about to be sent. The calls
// for one claim form an operation. It is "open" once a call has ended without a final answer, so
// that a volume may exist, and "orphaned" if the claim no longer needs that volume.
func (m Machine) stepCreating(s Creating, in Input, now time.Time) (State, []Action) {
	op := s.Operation
	switch in := in.(type) {
	case Recorded:
		// The record is up to date or cannot be written, so the next call follows.
		s.Recorded = !in.Unprotected
		return s, []Action{CreateVolume{}}
	case Withdrawn:
		// The call was not sent. The operation is kept, because an earlier call may have created a
		// volume, or because the next leader needs the record in the Lease.
		if in.Orphaned { // If the operation has no record, a shutdown must then report its volume.
			s.Progress.OrphanedSince = trueSince(s.Progress.OrphanedSince, true, now)
		}
		return Uncertain(s), []Action{Requeue{}}
	case Created:
		// The driver has returned the volume, so the failures of earlier calls no longer matter.
		op.Calls = Calls{}
		op.BusySince = time.Time{}
		op.rejected = rejectedPV{}
		return Unsaved{Operation: op, PV: in.PV, Handle: in.Handle}, []Action{SavePV{}}
	case Failed:
		// What follows depends on whether this call or an earlier one may have created a volume.
		return m.callFailed(op, in, now)
	case VolumeInUse:
		// The returned volume is unusable, but is kept because it may have somebody else's data.
		return m.withholdVolume(op.Plan, in, now)
	case Abandoned:
		// The returned volume is kept, as for VolumeInUse. The claim no longer needs it, so the
		// administrator is asked to look for the volume.
		return m.abandon(op, in.Reason, in.Cause)
	case Interrupted:
		// After a panic, the call may have been sent, so it counts as one that got no response.
		op.Calls = unknownCalls(now)
		op.Progress.Open = true
		return Uncertain{op.withCutOffCall(now)}, []Action{Requeue{}}
	}
	return s, nil
}

// callFailed handles a CreateVolume call that failed or was not sent. The operation ends if no call
// can have created a volume. Otherwise, it is open, and the first matching case decides the next step.
func (m Machine) callFailed(op Operation, in Failed, now time.Time) (State, []Action) {
	if in.Call != nil {
		op.Calls = op.Calls.after(*in.Call, now)
		op.BusySince = trueSince(op.BusySince, outcome.Busy(in.Err), now)
		if in.Call.CutOff {
			op = op.withCutOffCall(now)
		}
	}

	// If the first call was not sent or got a final error, no volume exists.
	if !op.Calls.Unanswered {
		return m.failedWithoutVolume(in, op.Plan, now)
	}

	op.Progress.Open = true
	op.Progress.OrphanedSince = trueSince(op.Progress.OrphanedSince, in.Deleted, now)

	event := EventFailed(in.Err)
	nextAction := Action(Requeue{})
	switch {
	case in.Call == nil:
		// The call was not sent, so nothing new is known about the volume. Retry with backoff.
	case op.shouldReturnToRejected(in, m.Spacing(op.Plan)):
		// The API server rejected a PersistentVolume, the class was then changed, and the driver now
		// refuses the new request. Saving the rejected PersistentVolume is the only way left to use
		// or delete the volume.
		return op.returnToRejected(in.Err)
	case in.Deleted && op.Calls.settledBy(*in.Call, m.Spacing(op.Plan)):
		// The operation is orphaned, and the driver has returned a final error after all earlier
		// calls had time to end. Further calls wouldn't reveal a volume.
		return m.endOrphan(op, in.Err)
	case in.Deleted:
		// The operation is orphaned, but a volume may still appear. Only a response reveals its handle,
		// so retry with the normal backoff. In the remaining cases, the claim still needs the volume.
	case in.Call.Outcome == outcome.Reschedule:
		// The selected node has no room, so the scheduler must choose another one. The operation stays
		// open, because an earlier call may have created a volume.
		nextAction = UnsetNode{op.Plan.SelectedNode}
	case !op.repeatUntil.IsZero() && op.mustRepeatRecordedRequest(now):
		// The topology of the request is outdated, but the driver may still be creating the volume
		// there. The event explains why the old request is repeated.
		event = eventRepeatsOutdated(in.Err)
		nextAction = Requeue{Delay: delayAfter(in.Err)}
	case !op.nodeGoneSince.IsZero():
		// The selected node is gone. Ignore the backoff, and retry at the time when
		// rescheduleIfNodeGone can send the claim back to the scheduler.
		nextAction = Requeue{Delay: DelayExactly, After: op.nodeGoneSince.Add(m.Spacing(op.Plan)).Sub(now)}
	case op.Calls.LastFinal && outcome.Slow(in.Err):
		// Only a changed request can succeed, as after InvalidArgument, so the retries pause.
		op.Blocked = m.blocked(op.Plan, in, now)
		event = eventInfeasible(in.Err)
	case in.Call.Code == codes.AlreadyExists && op.Progress.Replaced:
		// The driver has a volume from the request that this one replaced. The event says which change
		// the user must undo.
		event = eventEarlierVolume(op.Progress, in.Err)
	default:
		// Any other failure is retried, such as the first timeout. Even a final error cannot end the
		// operation, because an earlier call may have created a volume.
		nextAction = Requeue{Delay: delayAfter(in.Err)}
	}
	return Uncertain{op}, []Action{RecordEvent{event}, nextAction}
}

// endOrphan ends an orphaned operation whose last call has failed with a final error.
func (m Machine) endOrphan(op Operation, err error) (State, []Action) {
	// erasedError means that the driver returned an unusable volume, which has been deleted. If the
	// request was never replaced, that was the only volume, so there is nothing to report.
	if _, isErased := errors.AsType[erasedError](err); isErased && !op.Progress.Replaced {
		return nil, []Action{EndOperation{}, ReleaseSource{op.Plan}}
	}
	return m.abandon(op, ReportFailed, fmt.Sprintf("the PVC no longer needs it, and the last call failed: %v", err))
}

// failedWithoutVolume handles a failure after which no call is running and no volume needs to be
// tracked. Either no volume exists, or it is kept on purpose. plan is nil if no operation has begun.
func (m Machine) failedWithoutVolume(in Failed, plan *Plan, now time.Time) (State, []Action) {
	var actions []Action
	node := volume.SelectedNode(in.Claim)
	if plan != nil {
		actions = append(actions, EndOperation{})
		node = plan.SelectedNode
	}

	switch {
	case outcome.Of(in.Err) == outcome.Reschedule && node != "":
		// The selected node cannot get the volume, so the scheduler must choose another. This case
		// precedes the next, because a request that is invalid on this node may be valid on the node
		// that has the data source.
		return AwaitingNode{Claim: in.Claim, Node: node},
			append(actions, RecordEvent{EventFailed(in.Err)}, UnsetNode{node})
	case outcome.Slow(in.Err) && plan != nil:
		// Only a changed request can succeed, as after InvalidArgument, so the retries pause.
		return m.blocked(plan, in, now), append(actions, RecordEvent{eventInfeasible(in.Err)}, Requeue{})
	}

	// Any other failure leaves no state, and the next attempt makes a new plan.
	return nil, append(actions, RecordEvent{EventFailed(in.Err)}, Requeue{Delay: delayAfter(in.Err)})
}

func (m Machine) blocked(plan *Plan, in Failed, now time.Time) Blocked {
	return Blocked{Plan: plan, Until: now.Add(backoff.Pause(m.RetryMax)), SecretVersion: in.SecretVersion}
}

// withholdVolume ends an operation without saving or deleting its volume, which belongs to another
// claim or may hold older data. The driver has just one volume with the requested name, so an
// earlier call that got no answer cannot have created a second one.
func (m Machine) withholdVolume(plan *Plan, in VolumeInUse, now time.Time) (State, []Action) {
	err := &outcome.Error{Outcome: outcome.Failed, Slow: outcome.Slow(in.Err), Err: in.Err}
	next, actions := m.failedWithoutVolume(
		Failed{Claim: plan.Claim, Err: err, SecretVersion: in.SecretVersion}, plan, now)
	if plan.MayBeImported(in.Err) {
		// The volume is too small, but may be existing storage, so the administrator is told about
		// it. The report comes before the record is removed, so that a crash cannot lose both.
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

// withCutOffCall returns the operation after a call that ended at the given time without a response
// from the driver. A zero time leaves the operation unchanged.
func (op Operation) withCutOffCall(at time.Time) Operation {
	if !at.IsZero() {
		op.cutOffAt = at
		op.Progress.CutOff = true
	}
	return op
}
