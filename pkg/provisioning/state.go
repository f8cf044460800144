package provisioning

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

// State is the state of the volume of a claim in this process; nil if there is none. The implementations are the structs of this file. They never
// change.
//
//sumtype:decl
type State interface{ state() }

// Skipped is a claim that this driver cannot provision.
type Skipped struct {
	Claim *corev1.PersistentVolumeClaim
	// Populator reports that a populator creates the volume. Otherwise the StorageClass does not exist.
	Populator bool
}

// Blocked is a claim whose request the driver has refused as infeasible. It is retried when the claim, or an object that the plan depends on,
// changes, and at the time Until.
type Blocked struct {
	Plan  *Plan
	Until time.Time
	// SecretVersion is the resource version of the provisioner secret; empty for none.
	SecretVersion string
}

// Beginning is an operation that is being recorded in a Lease. The driver was not called yet.
type Beginning struct {
	Operation
	// Cause is the error of the last RecordingDelayed; empty for none.
	Cause string
}

// Creating is an operation whose CreateVolume call is running, or follows as soon as the Lease has its request.
type Creating struct{ Operation }

// Uncertain is an open operation between two calls: one has ended without a final answer, so that a volume may exist.
type Uncertain struct{ Operation }

// Unsaved is an operation whose volume exists, while the API server has not accepted its PersistentVolume yet.
type Unsaved struct {
	Operation
	PV *corev1.PersistentVolume
	// Handle is the volume handle of the driver. PV may have the source of the in-tree plugin.
	Handle string
	// RefusedSince is when the API server first refused PV after the claim was deleted; zero for never.
	RefusedSince time.Time

	// failedDeletes counts the failed DeleteVolume calls.
	failedDeletes int
}

// Retains reports whether the PersistentVolume is saved with Retain, whatever its class says.
func (s Unsaved) Retains(orphaned bool) bool { return orphaned && s.Progress.Unattended }

// AwaitingNode is a claim whose selected node has no capacity or does not exist. The node is removed from the claim, so that the scheduler
// selects another one.
type AwaitingNode struct {
	Claim *corev1.PersistentVolumeClaim
	Node  string
}

// Saved is a claim whose PersistentVolume was created. The claim is not known to be bound or deleted yet.
type Saved struct {
	Claim *corev1.PersistentVolumeClaim
	PV    string
}

func (Skipped) state()      {}
func (Blocked) state()      {}
func (Beginning) state()    {}
func (Creating) state()     {}
func (Uncertain) state()    {}
func (Unsaved) state()      {}
func (AwaitingNode) state() {}
func (Saved) state()        {}

// Operation is a CreateVolume operation: all calls for the volume of a claim.
type Operation struct {
	Plan  *Plan
	Calls Calls
	// Recorded reports that a Lease has the operation, so that a later process can continue it.
	Recorded bool
	// Recovered reports that an earlier process started the operation.
	Recovered bool
	// BusySince is when the driver first answered that it is busy; zero if its last answer was another one.
	BusySince time.Time
	// ReportedAt is the time of the last event that the operation cannot be continued; zero for never.
	ReportedAt time.Time
	// Progress is stored in the Lease.
	Progress Progress
	// Blocked is set if the driver has refused the last request as infeasible.
	Blocked Blocked

	// These times are zero for never.
	cutOffAt        time.Time // the last call was cut off
	notBefore       time.Time // of the first call after a takeover
	orphanNotBefore time.Time // the same, but only if the operation is orphaned
	nodeGoneSince   time.Time
	repeatUntil     time.Time // the end of the calls with an outdated topology

	rejected rejectedPV

	// topologySeen reports that this process has compared the topology of the request with that of the cluster.
	topologySeen bool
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

// ClaimOf returns the last known version of the claim; nil for the state nil.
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
