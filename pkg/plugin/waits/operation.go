package waits

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file explains operations. An operation is all CreateVolume calls for one PVC, and the sidecar
// keeps its record in a Lease.

// reasonOrphaned is the Reason of an operation whose PVC no longer needs the volume.
const reasonOrphaned = "Orphaned"

// OrphanWayOut says how an orphaned operation ends if it cannot succeed. It names no Lease, because
// that Lease may hold another operation by the time somebody runs the command.
const OrphanWayOut = "The sidecar gives up at most 24 hours after the PVC stopped needing the volume. " +
	"To end the operation now, which can leak the volume, pass its Lease to the command \"operations forget\". " +
	"Leases are reused, so list the operations right before that"

// OperationFacts is what a command has read about an unfinished operation. It is the input of
// OfOperation.
type OperationFacts struct {
	Record operations.Record
	Attempts
	// Claim is the operation's PVC. It is nil if the PVC is gone. If ClaimErr is set, nil proves
	// nothing.
	Claim *corev1.PersistentVolumeClaim
	// ClaimErr is set if the PVC could not be read.
	ClaimErr error
}

// OfOperation returns why an operation has not finished.
func OfOperation(f OperationFacts, now time.Time) Wait {
	start := cmp.Or(f.Record.Since(), f.Record.Lease.CreationTimestamp.Time)
	return f.waitToFinish().notBefore(start)
}

// waitToFinish returns the result of OfOperation, except for the time at which the wait began.
func (f OperationFacts) waitToFinish() Wait {
	if f.Record.Err != nil {
		return newWaitf(Blocked, "NotReplayed", "the record is not replayed: %v", f.Record.Err)
	}
	f.Failure = f.Failure.Of(f.Record)
	w := f.waitForSidecar()

	switch {
	case f.Sidecar.State == locate.Down:
		return w // Whatever the record says, nothing happens until the sidecar is back.
	case f.Record.Forgotten:
		return newWait(Transient, "Forgotten", "it was ended manually, and the sidecar has not noticed yet")
	case !f.Record.Held():
		return newWait(Transient, "Left", "no sidecar has taken it over")
	case f.ClaimErr == nil && provisioning.IsOrphaned(f.Claim):
		w.Reason = reasonOrphaned
		w.Cause = "its PVC no longer needs the volume, which can leak unless a retry succeeds: " +
			w.Cause + ". " + OrphanWayOut
		return w
	case w.Level != Failing && !f.Record.Operation.Progress.Open:
		// No call is known to have failed. The record does not show whether the driver has answered.
		return newWait(Transient, "InProgress", "the volume is being created")
	}
	return w
}

// OperationEvents returns the events that can show why an operation fails: all events of its PVC,
// and those events of its Lease that are about this operation. The latter are reduced to the cause.
func OperationEvents(record operations.Record, ofClaim, ofLease []*corev1.Event) []*corev1.Event {
	events := slices.Clone(ofClaim)
	for _, event := range ofLease {
		cause, isAboutOperation := provisioning.ParseFailureNotice(locate.Described(record).VolumeName, event.Message)
		if isAboutOperation {
			reduced := *event
			reduced.Message = cause
			events = append(events, &reduced)
		}
	}
	return events
}

// OfFinished returns how the record of a finished operation delays the deletion of its volume.
func OfFinished(record operations.Record, now time.Time) Wait {
	level := Transient
	var howLong string
	switch end := record.EndsAt(); {
	case record.Forgotten:
		howLong = "until the sidecar notices that it was forgotten"
	case end.IsZero():
		// The records of earlier releases don't say when they end.
		howLong = "for at most three minutes while a sidecar runs"
	case end.Before(now):
		howLong = "until a sidecar clears it, which was due at " + Time(end)
	default:
		level = Intended
		howLong = "until " + Time(end) + ", because a call that got no response may still be running"
	}
	return newWaitf(level, "Recorded",
		"the record of its CreateVolume call in %s delays a deletion %s", Where(record), howLong)
}

// Where names the Lease in which an operation is recorded and, in node deployment, its node.
func Where(record operations.Record) string {
	lease := "Lease " + record.Lease.Namespace + "/" + record.Lease.Name
	if op := record.Operation; op != nil && op.Node != "" {
		return lease + " of node " + op.Node
	}
	return lease
}

// isInProgress reports whether the record has an operation that the sidecar is still working on.
func isInProgress(record operations.Record) bool {
	return record.Operation != nil && !record.Finished() && !record.Forgotten
}

// copiesFrom reports whether the given object is the data source of the operation.
func copiesFrom(op *operations.Operation, kind, namespace, name string) bool {
	return op.Source.Kind == kind && op.Source.Namespace == namespace && op.Source.Name == name
}
