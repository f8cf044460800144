package operations

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// failureReader finds the last failure of an operation among the Warning events.
//
// It lists the events of each namespace only once. For each list, the API server reads all events
// of the namespace, and an outage of the storage system can leave thousands of operations in one.
type failureReader struct {
	client kubernetes.Interface
	// byNamespace caches the results of warningsIn.
	byNamespace map[string]warningEvents
}

// warningEvents is the result of listing the Warning events of one namespace.
type warningEvents struct {
	// byObject is keyed by the UID of the involved object. It is nil if err is set.
	byObject map[types.UID][]*corev1.Event
	err      error
}

func newFailureReader(client kubernetes.Interface) failureReader {
	return failureReader{client: client, byNamespace: map[string]warningEvents{}}
}

// lastFailure returns the last failure of the record's operation, or nil if it finds none. It
// returns an error only if it finds none, and some events that might have one can't be read.
// record.Operation must not be nil.
func (r failureReader) lastFailure(ctx context.Context, record operations.Record) (*waits.Failure, error) {
	op := record.Operation
	inClaimNamespace := r.warningsIn(ctx, op.Claim.Namespace)
	inLeaseNamespace := r.warningsIn(ctx, record.Lease.Namespace)

	claimEvents := inClaimNamespace.byObject[op.Claim.UID]
	leaseEvents := inLeaseNamespace.byObject[record.Lease.UID]
	failure := waits.LastFailure(waits.OperationEvents(record, claimEvents, leaseEvents))
	// The PVC's last failure may belong to an earlier operation, in which case Of returns nil.
	if failure.Of(record) != nil {
		return failure, nil
	}

	if !isOrphaned(op) {
		// Unless the operation is orphaned, the PVC's events are enough, so those of the Lease may be
		// unreadable.
		return nil, inClaimNamespace.err
	}
	return nil, errors.Join(inClaimNamespace.err, inLeaseNamespace.err)
}

// warningsIn returns the Warning events of a namespace. The first call for a namespace lists them.
func (r failureReader) warningsIn(ctx context.Context, namespace string) warningEvents {
	if cached, found := r.byNamespace[namespace]; found {
		return cached
	}

	byObject := map[types.UID][]*corev1.Event{}
	warningsOnly := locate.Query{Resource: "events", Fields: "type=" + corev1.EventTypeWarning}
	err := locate.Each(ctx, warningsOnly, r.client.CoreV1().Events(namespace).List, func(event *corev1.Event) {
		uid := event.InvolvedObject.UID
		byObject[uid] = append(byObject[uid], event)
	})
	if err != nil {
		// A partial list would mislead, because the newest event may be among those that weren't read.
		byObject = nil
	}

	result := warningEvents{byObject: byObject, err: err}
	r.byNamespace[namespace] = result
	return result
}
