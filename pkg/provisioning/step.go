package provisioning

import (
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
)

const (
	// reportStuckEvery is the minimum interval between events about an operation that can't continue.
	reportStuckEvery = 5 * time.Minute
	// maxRefusal is how long the API server must refuse the valid PersistentVolume of a deleted
	// claim before its volume is deleted. The cause may be temporary, such as missing permissions.
	maxRefusal = time.Minute
)

// Machine is the state machine that takes a PersistentVolumeClaim through its operation: all
// CreateVolume calls for the claim, until its PersistentVolume exists. A Lease records the
// operation in case of a crash. Machine holds only configuration, and the caller keeps the states.
type Machine struct {
	// Driver is the name of the driver, for use in events.
	Driver string
	// RetryMax is the longest backoff (--retry-interval-max). It is also the pause after an
	// infeasible request, which is capped at five minutes.
	RetryMax time.Duration
	// CreateTimeout returns the timeout of the CreateVolume call with this request.
	CreateTimeout func(*csi.CreateVolumeRequest) time.Duration
}

// Step returns the next state, and the actions to carry out in order. ARCHITECTURE.md has a diagram.
func (m Machine) Step(s State, in Input, now time.Time) (State, []Action) {
	switch s := s.(type) {
	case Beginning:
		// The driver has not been called yet, because the operation is still being recorded.
		return m.stepBeginning(s, in, now)
	case Creating:
		// A call is running, or about to be sent.
		return m.stepCreating(s, in, now)
	case Uncertain:
		// The operation is between two calls, and its volume may exist.
		return m.stepUncertain(s, in, now)
	case Unsaved:
		// The volume exists, but its PersistentVolume does not yet.
		return m.stepUnsaved(s, in, now)
	case AwaitingNode:
		// No volume exists, so the state is dropped once the selected node has been removed.
		if in, ok := in.(NodeUnset); ok {
			return nil, afterNodeUnset(in)
		}
	case nil, Skipped, Blocked, Saved:
		// These states have no operation, so they all handle their inputs in the same way.
	}
	return m.stepWithoutOperation(s, in, now)
}

func (m Machine) stepWithoutOperation(s State, in Input, now time.Time) (State, []Action) {
	switch in := in.(type) {
	case Planned:
		// The claim needs a volume. The operation is recorded before the driver is called, so that
		// the next process can find the volume after a crash.
		return Beginning{
			Plan:     in.Plan,
			Progress: Progress{RequestedAt: now},
		}, []Action{RecordOperation{}}
	case Ignored:
		// Without a Source, the StorageClass is missing, so the claim is retried. With a Source, a
		// volume populator serves the claim, which only gets one event.
		if in.Source == nil {
			return Skipped{Claim: in.Claim}, []Action{Requeue{}}
		}
		if skipped, ok := s.(Skipped); ok && skipped.Populator {
			return s, nil // The event has already been recorded.
		}
		return Skipped{Claim: in.Claim, Populator: true},
			[]Action{RecordEvent{eventPopulator(in.Source.Kind, in.Source.Name)}}
	case Failed:
		// The attempt has failed before an operation began, so the driver was not called.
		return m.failedWithoutVolume(in, nil, now)
	case Recovered:
		// An earlier process has left a record for the claim.
		return m.resumeRecovered(in, now)
	case NotNeeded:
		// The claim is bound, deleted or not for this driver, so there is nothing to remember.
		return nil, nil
	}
	return s, nil
}

func (m Machine) stepBeginning(s Beginning, in Input, now time.Time) (State, []Action) {
	switch in := in.(type) {
	case Recorded:
		// The driver is called even without a Lease, so that the claim doesn't stay Pending.
		s.Recorded = !in.Unprotected
		return Creating(s), []Action{CreateVolume{}}
	case Withdrawn, Interrupted:
		// The driver was not called, so no volume exists and the next attempt starts afresh.
		return nil, []Action{WithdrawOperation{}, Requeue{}}
	case Recovered:
		// An earlier process has left an operation that may have created a volume. It replaces the
		// new operation, which has not called the driver yet.
		return m.resumeRecovered(in, now)
	}
	return s, nil
}

// holdUntil returns the earliest time at which the volume may be deleted, or zero if there is no
// need to wait. A call that got no response may still be running in the driver. If the driver
// doesn't lock volume names, that call could recreate the volume after DeleteVolume.
func (m Machine) holdUntil(op Operation) time.Time {
	if op.cutOffAt.IsZero() {
		return time.Time{}
	}
	return op.cutOffAt.Add(spacingsToSettle * m.Spacing(op.Plan))
}

// abandon ends an operation whose volume may exist, and asks the administrator to look for that
// volume. The report comes before the record is removed, so that a crash cannot lose both.
func (m Machine) abandon(op Operation, reason ReportReason, cause string) (State, []Action) {
	return nil, []Action{m.LookFor(op.Plan, reason, cause), EndOperation{}, ReleaseSource{op.Plan}}
}

func afterNodeUnset(in NodeUnset) []Action {
	if in.Removed {
		return nil // The informer queues the claim when it sees the update.
	}
	return []Action{Requeue{}}
}

// operationEnded returns the actions for an operation that an administrator has ended, or that
// another process has taken over. handle is the volume handle, if it is known.
func (m Machine) operationEnded(in OperationEnded, op Operation, handle string) []Action {
	actions := []Action{EndOperation{}}
	if in.ByAdministrator {
		actions = append(actions,
			RecordEvent{eventForgotten(m.Driver, op.Plan.VolumeName(), handle)}, ReleaseSource{op.Plan})
	}
	return append(actions, Requeue{})
}

// Spacing returns the timeout of the plan's CreateVolume call, capped at one minute. The waits for
// a call that may still be running in the driver are multiples of this period.
func (m Machine) Spacing(plan *Plan) time.Duration {
	return min(m.CreateTimeout(plan.Request), maxSpacing)
}
