package cluster

import (
	"reflect"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

type encodable interface {
	metav1.Object
	Marshal() ([]byte, error)
}

func encodeWithManagedFields(tb testing.TB, object encodable) []byte {
	tb.Helper()
	object.SetManagedFields([]metav1.ManagedFieldsEntry{{Manager: "kube-scheduler", Time: new(metav1.Unix(1000, 0))}})
	data, err := object.Marshal()
	if err != nil {
		tb.Fatal(err)
	}
	return data
}

func TestSkippingManagedFieldsDoesNotChangeTheCache(t *testing.T) {
	t.Parallel()
	i, err := NewInformers(InformersConfig{Client: kubernetes.NewForConfigOrDie(&rest.Config{}), Driver: testDriver})
	if err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct {
		cache   *Cache
		object  encodable
		skipped bool
	}{
		"PV":                      {i.pvs, fullPV(testDriver), true},
		"bound PVC":               {i.claims, fixture.Claim("c").For(testDriver).SelectedNode("n").Bound("pv").Obj(), true},
		"pending PVC":             {i.claims, fixture.Claim("c").For(testDriver).Obj(), true},
		"pending PVC with a node": {i.claims, fixture.Claim("c").For(testDriver).SelectedNode("n").Obj(), false},
	} {
		data, whole := encodeWithManagedFields(t, tc.object), tc.cache.reader.newItem()
		if err := whole.Unmarshal(data); err != nil {
			t.Fatal(err)
		}
		item, err := tc.cache.reader.decodeItem(data)
		if err != nil {
			t.Fatal(err)
		}
		if skipped := len(item.GetObjectMeta().GetManagedFields()) == 0; skipped != tc.skipped {
			t.Errorf("%s: the managed fields were skipped: %t, want %t", name, skipped, tc.skipped)
		}
		got, _ := tc.cache.trim(item)
		if want, _ := tc.cache.trim(whole); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the cache has %+v, want %+v", name, got, want)
		}
	}
}

// Whatever both decoders accept must have the same content, apart from the managed fields.
func FuzzUnmarshalWithoutManagedFields(f *testing.F) {
	valid := encodeWithManagedFields(f, fullPV(testDriver))
	f.Add(valid)
	f.Add(slices.Concat(valid, valid))
	for i := 0; i < len(valid); i += 7 {
		damaged := slices.Clone(valid)
		damaged[i] ^= 1 << (i % 8)
		f.Add(damaged)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var got, want corev1.PersistentVolume
		err, wantErr := unmarshalWithoutManagedFields(data, &got), want.Unmarshal(data)
		want.ManagedFields = nil
		if err == nil && wantErr == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("decoded %+v, want %+v", got, want)
		}
	})
}

func TestTruncatedItemIsAnError(t *testing.T) {
	t.Parallel()
	data := encodeWithManagedFields(t, fullPV(testDriver))
	for length := range data {
		var got, want corev1.PersistentVolume
		if err, wantErr := unmarshalWithoutManagedFields(data[:length], &got), want.Unmarshal(data[:length]); (err == nil) != (wantErr == nil) {
			t.Fatalf("%d of %d bytes: error %v, want %v", length, len(data), err, wantErr)
		}
	}
}
