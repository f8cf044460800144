package cluster

import (
	"bufio"
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"
)

const protobufMagic = "k8s\x00"

var protobufCodec = protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)

func encodeVolumes(tb testing.TB, list *corev1.PersistentVolumeList) []byte {
	tb.Helper()
	list.APIVersion, list.Kind = "v1", "PersistentVolumeList"
	encoded, err := runtime.Encode(protobufCodec, list)
	if err != nil {
		tb.Fatal(err)
	}
	return encoded
}

// FuzzListReader compares the reader with the decoder of apimachinery. The reader may reject encodings that no API server
// writes. But it must accept each list as apimachinery encodes it, and never return what apimachinery would not.
func FuzzListReader(f *testing.F) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, items := range [][]corev1.PersistentVolume{nil, {{}}, {*fullPV(testDriver), *atVersion(3)}} {
		valid := encodeVolumes(f, &corev1.PersistentVolumeList{ResourceVersion: "7", Continue: "next", Items: items})[len(protobufMagic):]
		f.Add(valid)
		f.Add(slices.Concat(valid, valid))
		for range 200 {
			damaged := slices.Clone(valid)
			damaged[random.IntN(len(damaged))] ^= 1 << random.IntN(8)
			f.Add(damaged)
		}
	}
	c := &Cache{trim: func(obj any) (any, error) { return obj, nil }}
	read := func(response []byte) (runtime.Object, error) {
		list, _, err := (&listReader{example: &corev1.PersistentVolume{}}).read(c, bufio.NewReader(bytes.NewReader(response)))
		return list, err
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		response := append([]byte(protobufMagic), message...)
		decoded, _, decodeErr := protobufCodec.Decode(response, nil, nil)
		list, isList := decoded.(*corev1.PersistentVolumeList)
		got, err := read(response)
		if !isList || list.ResourceVersion == "" {
			if err == nil {
				t.Fatalf("the reader accepts what apimachinery decodes as %v, %v", decoded, decodeErr)
			}
			return
		}
		if err != nil {
			if got, err = read(encodeVolumes(t, list)); err != nil {
				t.Fatalf("the reader rejects a valid list: %v", err)
			}
		}
		// Equal encodings mean equal content, even of quantities, whose comparison can take very long.
		same := &corev1.PersistentVolumeList{ListMeta: got.(*internalversion.List).ListMeta}
		for _, item := range got.(*internalversion.List).Items {
			same.Items = append(same.Items, *item.(*trimmedItem).stored.(*corev1.PersistentVolume))
		}
		if diff := cmp.Diff(encodeVolumes(t, list), encodeVolumes(t, same)); diff != "" {
			t.Fatalf("(-apimachinery +reader):\n%s", diff)
		}
	})
}
