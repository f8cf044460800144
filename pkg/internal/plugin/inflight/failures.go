package inflight

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
)

// failures reads the warnings of each namespace once. The API server reads all events of a namespace
// for each list, and an outage of the storage system can leave thousands of operations in one.
type failures struct {
	client      kubernetes.Interface
	byNamespace map[string]warnings
}

type warnings struct {
	byObject map[types.UID][]*corev1.Event
	err      error
}

// last returns the last failure of the record's operation; nil for none.
func (f failures) last(ctx context.Context, record operations.Record) (*waits.Failure, error) {
	op := record.Operation
	ofClaims := f.in(ctx, op.Claim.Namespace)
	ofLeases := f.in(ctx, record.Lease.Namespace)
	if op.Progress.OrphanedSince.IsZero() { // The events of a living claim are enough.
		ofLeases.err = nil
	}

	failure := waits.LastFailure(waits.OperationEvents(record, ofClaims.byObject[op.Claim.UID], ofLeases.byObject[record.Lease.UID]))
	if failure.Of(record) == nil {
		return nil, errors.Join(ofClaims.err, ofLeases.err)
	}
	return failure, nil
}

func (f failures) in(ctx context.Context, namespace string) warnings {
	if w, known := f.byNamespace[namespace]; known {
		return w
	}

	w := warnings{byObject: map[types.UID][]*corev1.Event{}}
	warningsOnly := locate.Query{Resource: "events", Fields: "type=" + corev1.EventTypeWarning}
	err := locate.Each(ctx, warningsOnly, f.client.CoreV1().Events(namespace).List, func(event *corev1.Event) {
		w.byObject[event.InvolvedObject.UID] = append(w.byObject[event.InvolvedObject.UID], event)
	})
	if err != nil { // The newest event may be among those that weren't read.
		w = warnings{err: err}
	}
	f.byNamespace[namespace] = w
	return w
}
