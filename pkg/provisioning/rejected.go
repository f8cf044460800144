package provisioning

import (
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
)

// This file has the rules for a PersistentVolume that is rejected while its class changes.

// rejectedPV is what an operation knew before it was reopened. No Lease has it. The zero value is none.
type rejectedPV struct {
	plan   *Plan
	pv     *corev1.PersistentVolume
	handle string
}

// reopen sends the changed class to the driver, because only the driver can say what volume that gives.
func (s Unsaved) reopen() (State, []Action) {
	op := s.Operation
	op.rejected = rejectedPV{plan: s.Plan, pv: s.PV, handle: s.Handle}
	op.Progress = op.Progress.withUnsavedVolume()
	op.Calls = Calls{Unanswered: true}
	op.Progress.Open = true
	return Uncertain{op}, []Action{Requeue{}}
}

// returnsToRejected reports whether the failed call shows that the rejected PersistentVolume is the
// only way to a volume for the claim, or to the deletion of that volume.
func (op Operation) returnsToRejected(in Failed, spacing time.Duration) bool {
	// A call that may still be running could create a second volume, which only a retry would reveal.
	if op.rejected.pv == nil || !op.Calls.settledBy(*in.Call, spacing) {
		return false
	}
	return in.Deleted || in.Call.Code == codes.AlreadyExists || in.Call.Code == codes.InvalidArgument
}

// returnToRejected records the earlier request again, and then retries its PersistentVolume.
func (op Operation) returnToRejected(cause error) (State, []Action) {
	rejected := op.rejected
	// With the digest of the class that was just tried, only a further change reopens the operation.
	plan := *rejected.plan
	plan.ClassDigest = op.Plan.ClassDigest

	op.Plan = &plan
	op.rejected = rejectedPV{}
	op.Calls = Calls{}
	op.BusySince = time.Time{}

	next := Unsaved{Operation: op, PV: rejected.pv, Handle: rejected.handle}
	return next, []Action{RecordEvent{eventBackToRejected(cause)}, RecordOperation{}}
}
