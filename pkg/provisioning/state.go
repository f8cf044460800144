package provisioning

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

// State is what this process remembers about provisioning one PersistentVolumeClaim, or nil if
// there is nothing to remember. It is one of the structs below, which are treated as immutable.
//
//sumtype:decl
type State interface{ state() }

// Skipped is the state of a claim that this driver cannot provision.
type Skipped struct {
	Claim *corev1.PersistentVolumeClaim
	// Populator reports that a volume populator creates the volume. If it is false, the claim is
	// skipped because its StorageClass does not exist.
	Populator bool
}

// Blocked is the state of a claim whose request is infeasible: it can't succeed unless something
// changes. The claim is retried early if it, or an object that the plan depends on, changes.
type Blocked struct {
	Plan *Plan
	// Until is when the claim is retried even if nothing has changed.
	Until time.Time
	// SecretVersion is the resource version of the provisioner Secret, if there is one.
	SecretVersion string
}

// Beginning is the state of a new operation (see Operation) while it is being recorded in a Lease.
// The driver has not been called yet.
type Beginning struct{ Operation }

// Creating is the state of an operation whose CreateVolume call is running, or will be sent as soon
// as the request is recorded in the Lease.
type Creating struct{ Operation }

// Uncertain is the state of an open operation between two calls. An operation is open once a call
// has ended without a final answer, such as after a timeout, so its volume may exist.
type Uncertain struct{ Operation }

// Unsaved is the state of an operation whose volume exists, but whose PersistentVolume the API
// server has not accepted yet.
type Unsaved struct {
	Operation
	PV *corev1.PersistentVolume
	// Handle is the volume handle that the driver returned. It can't always be read from PV, which
	// may have been translated to an in-tree volume source.
	Handle string
	// RefusedSince is when the API server first refused PV after the claim was deleted, or zero.
	RefusedSince time.Time

	// failedDeletes counts the failed DeleteVolume calls.
	failedDeletes int
}

// DeletionHasFailed reports whether an attempt to delete the volume has failed.
func (s Unsaved) DeletionHasFailed() bool { return s.failedDeletes > 0 }

// Retains reports whether the PersistentVolume is saved with the reclaim policy Retain, regardless
// of its class. orphaned means that the claim no longer needs the volume. The volume may still hold
// data if another provisioner has given it to the claim in the meantime (Progress.Unattended).
func (s Unsaved) Retains(orphaned bool) bool { return orphaned && s.Progress.Unattended }

// AwaitingNode is the state of a claim whose selected node has no capacity or does not exist. The
// node is removed from the claim, so that the scheduler selects another one.
type AwaitingNode struct {
	Claim *corev1.PersistentVolumeClaim
	Node  string
}

// Saved is the state of a claim that has its PersistentVolume, until the claim is bound or deleted.
type Saved struct {
	Claim *corev1.PersistentVolumeClaim
	// PV is the name of the PersistentVolume.
	PV string
}

func (Skipped) state()      {}
func (Blocked) state()      {}
func (Beginning) state()    {}
func (Creating) state()     {}
func (Uncertain) state()    {}
func (Unsaved) state()      {}
func (AwaitingNode) state() {}
func (Saved) state()        {}

// Operation tracks all CreateVolume calls for one claim, until its PersistentVolume exists.
type Operation struct {
	Plan  *Plan
	Calls Calls
	// Recorded reports that a Lease stores the operation, so that a later process can continue it.
	Recorded bool
	// Recovered reports that an earlier process started the operation.
	Recovered bool
	// RecordedAt has the versions in the record of a recovered operation. Early releases wrote none.
	RecordedAt Versions
	// BusySince is when the driver began to answer that it is busy. Any other answer resets it.
	BusySince time.Time
	// ReportedAt is when an event last said that the operation cannot be continued, or zero.
	ReportedAt time.Time
	// Progress is the status that is stored in the Lease.
	Progress Progress
	// Blocked is set if the driver has refused the last request as infeasible.
	Blocked Blocked

	// The following times are zero if they don't apply.

	// cutOffAt is when a call last ended before the driver responded, such as after a timeout.
	cutOffAt time.Time
	// notBefore delays the first call after this process has taken over from another pod.
	notBefore time.Time
	// orphanNotBefore delays the first call of a restore from a snapshot that an earlier process
	// began. It applies only if the claim no longer needs the volume.
	orphanNotBefore time.Time
	// nodeGoneSince is when the selected node was first found missing.
	nodeGoneSince time.Time
	// classMissingSince is when the claim began to wait for its missing StorageClass.
	classMissingSince time.Time
	// repeatUntil is set once the request's topology no longer matches the cluster. The request may
	// still be repeated until this time.
	repeatUntil time.Time

	// rejected is the PersistentVolume that the API server rejected before the class changed, if
	// any. It is retried if the driver refuses the request for the changed class.
	rejected rejectedPV

	// recordUnchecked reports that the operation comes from the record of an earlier process, and that
	// its claim has not been Observed since.
	recordUnchecked bool
	// topologyCompared reports that this process has compared the request's topology with the cluster's.
	topologyCompared bool
}

// OperationOf returns the operation of a state, and whether it has one.
func OperationOf(s State) (Operation, bool) {
	switch s := s.(type) {
	case Beginning:
		return s.Operation, true
	case Creating:
		return s.Operation, true
	case Uncertain:
		return s.Operation, true
	case Unsaved:
		return s.Operation, true
	case nil, Skipped, Blocked, AwaitingNode, Saved: // No operation has begun, or it has ended.
	}
	return Operation{}, false
}

// Outstanding reports whether a volume may exist, or come to exist, that has no PersistentVolume yet.
func Outstanding(s State) bool {
	switch s.(type) {
	case Creating, Uncertain, Unsaved:
		return true
	case nil, Skipped, Blocked, Beginning, AwaitingNode, Saved: // No volume exists, or it has its PersistentVolume.
	}
	return false
}

// ClaimOf returns the last known version of the claim, or nil if s is nil.
func ClaimOf(s State) *corev1.PersistentVolumeClaim {
	switch s := s.(type) {
	case Skipped:
		return s.Claim
	case Blocked:
		return s.Plan.Claim
	case AwaitingNode:
		return s.Claim
	case Saved:
		return s.Claim
	case nil, Beginning, Creating, Uncertain, Unsaved: // The operation, if there is one, has the claim.
	}

	if op, ok := OperationOf(s); ok {
		return op.Plan.Claim
	}
	return nil
}
