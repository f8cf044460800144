package cluster

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/streaming"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/scheme"
	restwatch "k8s.io/client-go/rest/watch"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// protobufInfo returns how a client with these codecs decodes protobuf.
func protobufInfo(tb testing.TB, from runtime.NegotiatedSerializer) runtime.Serializer {
	tb.Helper()
	info, ok := runtime.SerializerInfoForMediaType(from.SupportedMediaTypes(), contentTypeProtobuf)
	if !ok {
		tb.Fatal("no protobuf")
	}
	return info.Serializer
}

func encoded(tb testing.TB, object runtime.Object) []byte {
	tb.Helper()
	var data bytes.Buffer
	if err := protobufInfo(tb, scheme.Codecs.WithoutConversion()).Encode(object, &data); err != nil {
		tb.Fatal(err)
	}
	return data.Bytes()
}

// managedClaim is a claim with managed fields as the API server keeps them.
func managedClaim() (claim *corev1.PersistentVolumeClaim, selected metav1.ManagedFieldsEntry) {
	entry := func(manager, fields string, at int64) metav1.ManagedFieldsEntry {
		return metav1.ManagedFieldsEntry{
			Manager: manager, Operation: metav1.ManagedFieldsOperationUpdate, APIVersion: "v1", FieldsType: "FieldsV1",
			Time: &metav1.Time{Time: time.Unix(at, 0)}, FieldsV1: metav1.NewFieldsV1(fields),
		}
	}
	claim = fullClaim(testDriver)
	claim.APIVersion, claim.Kind = "v1", wellknown.KindClaim
	selected = entry("kube-scheduler", `{"f:metadata":{"f:annotations":{"f:volume.kubernetes.io/selected-node":{}}}}`, 2)
	claim.ManagedFields = []metav1.ManagedFieldsEntry{
		entry("kubectl-create", `{"f:spec":{"f:accessModes":{},"f:resources":{"f:requests":{".":{},"f:storage":{}}},"f:storageClassName":{},"f:volumeMode":{}}}`, 1),
		selected,
		entry("kube-controller-manager", `{"f:metadata":{"f:annotations":{".":{},"f:pv.kubernetes.io/bind-completed":{},"f:pv.kubernetes.io/bound-by-controller":{},"f:volume.beta.kubernetes.io/storage-provisioner":{},"f:volume.kubernetes.io/storage-provisioner":{}}},"f:spec":{"f:volumeName":{}}}`, 3),
		entry("kube-controller-manager", `{"f:status":{"f:accessModes":{},"f:capacity":{".":{},"f:storage":{}},"f:phase":{}}}`, 3),
	}
	return claim, selected
}

func TestResponsesAreDecodedWholeAndNotObserved(t *testing.T) {
	t.Parallel()
	decoder := protobufInfo(t, newCodecs(func(uid string) { t.Errorf("observed %q", uid) }))
	claim, _ := managedClaim()
	got, _, err := decoder.Decode(encoded(t, claim), nil, &corev1.PersistentVolumeClaim{})
	if diff := cmp.Diff(claim, got); err != nil || diff != "" {
		t.Errorf("decoded with error %v, (-want +got):\n%s", err, diff)
	}
}

// The watch decoder of client-go reads all events into one buffer. Their objects must not share memory with it.
func TestDecodeWatchEvents(t *testing.T) {
	t.Parallel()
	var observed []string
	info, _ := runtime.SerializerInfoForMediaType(newCodecs(func(uid string) { observed = append(observed, uid) }).SupportedMediaTypes(), contentTypeProtobuf)
	first, selected := managedClaim()
	first.UID, first.ManagedFields = "first", []metav1.ManagedFieldsEntry{selected}
	second := first.DeepCopy()
	second.UID, second.ManagedFields = "second", nil
	want := []watch.Event{
		{Type: watch.Added, Object: first},
		{Type: watch.Deleted, Object: second},
		{Type: watch.Error, Object: &metav1.Status{APIVersion: "v1", Kind: "Status", Code: 410}},
	}
	var data bytes.Buffer
	stream := info.StreamSerializer
	encoder := restwatch.NewEncoder(streaming.NewEncoder(stream.NewFrameWriter(&data), stream), info.Serializer)
	for _, event := range want {
		if err := encoder.Encode(&event); err != nil {
			t.Fatal(err)
		}
	}
	decoder := restwatch.NewDecoder(streaming.NewDecoder(stream.NewFrameReader(io.NopCloser(&data)), stream), info.Serializer)
	got := make([]watch.Event, len(want))
	for i := range got {
		var err error
		if got[i].Type, got[i].Object, err = decoder.Decode(); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("events (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"first", "second"}, observed); diff != "" {
		t.Errorf("observed UIDs (-want +got):\n%s", diff)
	}
}
