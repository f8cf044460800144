package inflight

import (
	"context"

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

// last returns the last failure of the claim; nil for none.
func (f failures) last(ctx context.Context, claim operations.Object) (*waits.Failure, error) {
	w, known := f.byNamespace[claim.Namespace]
	if !known {
		w.byObject = map[types.UID][]*corev1.Event{}
		warningsOnly := locate.Query{Resource: "events", Fields: "type=" + corev1.EventTypeWarning}
		w.err = locate.Each(ctx, warningsOnly, f.client.CoreV1().Events(claim.Namespace).List, func(event *corev1.Event) {
			w.byObject[event.InvolvedObject.UID] = append(w.byObject[event.InvolvedObject.UID], event)
		})
		f.byNamespace[claim.Namespace] = w
	}

	if w.err != nil {
		return nil, w.err
	}
	return waits.LastFailure(w.byObject[claim.UID]), nil
}
