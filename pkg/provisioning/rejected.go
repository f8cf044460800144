package provisioning

import (
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
)

// rejectedPV is a PersistentVolume that the API server has rejected, for example because of an
// admission policy. If its StorageClass then changes, the operation (the CreateVolume calls for one
// claim) is reopened with a new request. The operation remembers the rejected PersistentVolume, so
// that it can try to save it again if the driver refuses the new request. Until the driver returns
// a volume for that request, the directory of the rejected one stays protected from deletion.
//
// A rejectedPV exists only in memory. The zero value means that there is nothing to return to.
type rejectedPV struct {
	plan   *Plan
	pv     *corev1.PersistentVolume
	handle string
}

// reopen makes the operation call CreateVolume again with the changed class. Only the driver can say
// which volume the changed class leads to.
func (s Unsaved) reopen() (State, []Action) {
	op := s.Operation
	op.rejected = rejectedPV{plan: s.Plan, pv: s.PV, handle: s.Handle}
	op.Progress = op.Progress.withUnsavedVolume()

	// The first volume still exists, so a failure of the new request must not end the operation.
	op.Calls = Calls{Unanswered: true}
	op.Progress.Open = true
	return Uncertain{op}, []Action{Requeue{}}
}

// shouldReturnToRejected reports whether the failed call shows that saving the rejected PersistentVolume
// is the only way left to give the claim a volume, or to get that volume deleted.
func (op Operation) shouldReturnToRejected(in Failed, spacing time.Duration) bool {
	// There must be a rejected PersistentVolume, and the earlier calls must have had time to end. A
	// call that is still running could create a second volume, which only a retry would reveal.
	if op.rejected.pv == nil || !op.Calls.settledBy(*in.Call, spacing) {
		return false
	}

	// The claim no longer needs a volume, or the driver will keep refusing the new request.
	return in.Deleted || in.Call.Code == codes.AlreadyExists || in.Call.Code == codes.InvalidArgument
}

// returnToRejected records the earlier request in the Lease again, and retries its PersistentVolume.
func (op Operation) returnToRejected(cause error) (State, []Action) {
	rejected := op.rejected
	// The plan keeps the digest of the class that was just tried, so that only a further change of
	// the class reopens the operation.
	plan := *rejected.plan
	plan.ClassDigest = op.Plan.ClassDigest

	op.Plan = &plan
	op.rejected = rejectedPV{}
	op.Calls = Calls{}
	op.BusySince = time.Time{}

	next := Unsaved{Operation: op, PV: rejected.pv, Handle: rejected.handle}
	return next, []Action{RecordEvent{eventBackToRejected(cause)}, RecordOperation{}}
}
