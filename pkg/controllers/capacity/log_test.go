package capacity

import (
	"strings"
	"testing"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"
)

func TestOnlyOwnDeletionsAreLogged(t *testing.T) {
	t.Parallel()
	object, resource := &storagev1.CSIStorageCapacity{Name: "a"}, storagev1.Resource("csistoragecapacities")
	for _, answer := range []error{
		nil, apierrors.NewConflict(resource, object.Name, nil), apierrors.NewNotFound(resource, object.Name),
	} {
		client := fake.NewSimpleClientset()
		client.PrependReactor("delete", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, answer
		})

		logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
		err := deleteObject(klog.NewContext(t.Context(), logger), client.StorageV1().CSIStorageCapacities("ns"), object)
		log := logger.GetSink().(ktesting.Underlier).GetBuffer().String()
		if err != nil || strings.Contains(log, "Deleted") != (answer == nil) {
			t.Errorf("after the answer %v, the error is %v, and the log says: %s", answer, err, log)
		}
	}
}
