package operations

import (
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"
)

func TestSweeperLogsOnlyItsOwnDeletions(t *testing.T) {
	t.Parallel()
	lease, resource := leaseOf("ex.io", "lost"), coordinationv1.Resource("leases")
	for _, answer := range []error{
		nil, apierrors.NewConflict(resource, lease.Name, nil), apierrors.NewNotFound(resource, lease.Name),
	} {
		client := fake.NewSimpleClientset()
		client.PrependReactor("delete", "leases", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, answer
		})
		s := &Sweeper{cfg: SweeperConfig{Leases: client.CoordinationV1().Leases("driver")}}

		logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
		err := s.remove(klog.NewContext(t.Context(), logger), lease)
		log := logger.GetSink().(ktesting.Underlier).GetBuffer().String()
		if err != nil || strings.Contains(log, "Deleted") != (answer == nil) {
			t.Errorf("after the answer %v, the error is %v, and the log says: %s", answer, err, log)
		}
	}
}
