package operations

// This file turns the records of operations into the entries of the report.

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// addOperations adds an entry for each record to the report. It reads the PersistentVolume of each
// operation, and the last failure of each unfinished one.
func addOperations(
	ctx context.Context, report *operationsReport, clients *cluster.Clients, records []operations.Record,
) {
	failures := newFailureReader(clients.Core)
	onDemand := follow.New(ctx, clients.Caches, metav1.NamespaceAll)
	var firstPVErr error
	hasOrphan := false

	for _, record := range records {
		hasPV, pvErr := locate.IsSaved(ctx, clients.Caches, locate.Described(record))
		if firstPVErr == nil {
			firstPVErr = pvErr
		}
		entry := newOperationReport(record, hasPV, clients.Clock.Now())
		entry.PersistentVolumeUnknown = pvErr != nil

		if op := record.Operation; op != nil && entry.State != stateFinished {
			failure, eventsErr := failures.lastFailure(ctx, record)
			entry.LastAnswerUnknown = eventsErr != nil
			// If the selected node is gone, OnNode says so in place of the advice to raise the timeout.
			failure = onDemand.OnNode(failure, op.SelectedNode)
			if failure != nil {
				entry.LastAnswer = failure.Message
			}
			// The user has already taken the way out of a forgotten operation.
			if isOrphaned(op) && !record.Forgotten {
				hasOrphan = true
			}
		}
		report.Operations = append(report.Operations, entry)
	}

	if firstPVErr != nil {
		report.Notes = append(report.Notes, fmt.Sprintf(
			"The PersistentVolumes cannot be read, so some of these operations may have finished: %v.", firstPVErr))
	}
	if hasOrphan {
		report.Notes = append(report.Notes, "An operation has lost its PVC. "+waits.OrphanWayOut+".")
	}
}

// isOrphaned reports whether the operation's PVC is gone, is being deleted, or has another volume.
func isOrphaned(op *operations.Operation) bool {
	return op.Progress.IsOrphaned()
}

// newOperationReport returns what a record says about its operation. hasPV is true if a
// PersistentVolume exists for the operation's volume.
func newOperationReport(record operations.Record, hasPV bool, now time.Time) operationReport {
	entry := operationReport{
		Lease:     record.Lease.Name,
		Namespace: record.Lease.Namespace,
		Holder:    ptr.Deref(record.Lease.Spec.HolderIdentity, ""),
		EndsAt:    record.EndsAt(),
	}
	if since := record.Since(); !since.IsZero() {
		entry.AgeSeconds = int64(now.Sub(since) / time.Second)
	}
	// The volume's name is empty if the record is too damaged to describe its operation.
	if op := locate.Described(record); op.VolumeName != "" {
		entry.Claim = op.Claim.Namespace + "/" + op.Claim.Name
		entry.ClaimUID = string(op.Claim.UID)
		entry.Driver = op.Driver
		entry.Volume = op.VolumeName
		entry.Node = op.Node
	}
	if hasPV {
		entry.PersistentVolume = entry.Volume
	}

	switch {
	case record.Err != nil:
		entry.State = stateNotReplayed
		entry.Problem = record.Err.Error()
	case record.Forgotten:
		entry.State = stateForgotten
	case hasPV || record.Finished():
		entry.State = stateFinished
	case record.Held():
		entry.State = stateInFlight
	default:
		entry.State = stateLeft
	}
	return entry
}
