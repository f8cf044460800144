package waits

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/notice"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Where says where an operation is recorded.
func Where(record operations.Record) string {
	lease := "Lease " + record.Lease.Namespace + "/" + record.Lease.Name
	if op := record.Operation; op != nil && op.Node != "" {
		return lease + " of node " + op.Node
	}
	return lease
}

// OfFinished returns how a record delays the deletion of the PersistentVolume that has its volume.
func OfFinished(record operations.Record, now time.Time) Wait {
	const reason, delays = "Recorded", "the record of its CreateVolume call in %s delays a deletion %s"
	end := record.EndsAt()
	switch {
	case record.Forgotten:
		return waitf(Transient, reason, delays, Where(record), "until the sidecar notices that it was forgotten")
	case end.IsZero(): // as in earlier releases
		return waitf(Transient, reason, delays, Where(record), "for at most three minutes while a sidecar runs")
	case end.Before(now):
		return waitf(Transient, reason, delays, Where(record), "until a sidecar clears it, which was due at "+Time(end))
	}
	return waitf(Intended, reason, delays, Where(record), "until "+Time(end)+", because a call that got no response may still be running")
}

// Time formats the time at which a wait ends.
func Time(t time.Time) string { return t.UTC().Format(time.RFC3339) }

const reasonOrphaned = "Orphaned"

// OrphanWayOut says how an operation ends that cannot succeed. It names no Lease, because that may
// hold another operation by the time somebody runs the command.
const OrphanWayOut = "The sidecar gives up at most 24 hours after the PVC stopped needing the volume. " +
	"To end the operation now, which can leak the volume, pass its Lease to the command \"operations forget\". " +
	"Leases are reused, so list the operations right before that"

// OperationFacts are what can be seen of an operation that has not finished.
type OperationFacts struct {
	Record operations.Record
	Attempts
	// Claim is nil if it is gone, or if ClaimErr is set.
	Claim    *corev1.PersistentVolumeClaim
	ClaimErr error
}

// OperationEvents returns the events that can tell why an operation fails: those of its claim, and
// those of its Lease that are about it, without their heading.
func OperationEvents(record operations.Record, ofClaim, ofLease []*corev1.Event) []*corev1.Event {
	all := slices.Clone(ofClaim)
	for _, event := range ofLease {
		if cause, isOwn := notice.ParseFailure(locate.Described(record).VolumeName, event.Message); isOwn {
			plain := *event
			plain.Message = cause
			all = append(all, &plain)
		}
	}
	return all
}

// OfOperation returns why an operation has not finished.
func OfOperation(f OperationFacts, now time.Time) Wait {
	return f.cause(now).notBefore(cmp.Or(f.Record.Since(), f.Record.Lease.CreationTimestamp.Time))
}

func (f OperationFacts) cause(now time.Time) Wait {
	if f.Record.Err != nil {
		return waitf(Blocked, "NotReplayed", "the record is not replayed: %v", f.Record.Err)
	}
	f.Failure = f.Failure.Of(f.Record)
	w := f.outlook()
	switch {
	case f.Sidecar.State == locate.Down:
	case f.Record.Forgotten:
		return wait(Transient, "Forgotten", "it was ended manually, and the sidecar has not noticed yet")
	case !f.Record.Held(now):
		return wait(Transient, "Left", "no sidecar has taken it over")
	case f.ClaimErr == nil && provisioning.IsOrphaned(f.Claim):
		w.Cause = "its PVC no longer needs the volume, which can leak unless a retry succeeds: " + w.Cause + ". " + OrphanWayOut
		w.Reason = reasonOrphaned
	case w.Level != Failing && !f.Record.Operation.Progress.Open: // The record does not tell whether the driver has answered.
		return wait(Transient, "InProgress", "the volume is being created")
	}
	return w
}
