package cluster

import (
	"bufio"
	"bytes"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
)

// The reader gives what client-go decodes, and never a part of it, wherever the answer is cut.
func TestListReader(t *testing.T) {
	t.Parallel()
	c := &Cache{trim: newTrimmer(testDriver, "").pv}
	reader := &listReader{example: &corev1.PersistentVolume{}}
	for _, items := range [][]corev1.PersistentVolume{nil, {*fullPV(testDriver), *fullPV("other.test"), *atVersion(3)}} {
		whole := &corev1.PersistentVolumeList{ListMeta: metav1.ListMeta{ResourceVersion: "7"}, Items: items}
		want, err := c.trimList(whole.DeepCopy())
		if err != nil {
			t.Fatal(err)
		}
		for _, mediaType := range []string{runtime.ContentTypeProtobuf, runtime.ContentTypeJSON} {
			format, _ := runtime.SerializerInfoForMediaType(scheme.Codecs.SupportedMediaTypes(), mediaType)
			answer, err := runtime.Encode(scheme.Codecs.EncoderForVersion(format.Serializer, corev1.SchemeGroupVersion), whole)
			if err != nil {
				t.Fatal(err)
			}
			for length := range len(answer) + 1 {
				got, err := reader.read(c, bufio.NewReader(bytes.NewReader(answer[:length])))
				if err != nil && length < len(answer) {
					continue
				}
				if diff := cmp.Diff(want, got, cmp.AllowUnexported(trimmedItem{}, foreignPV{})); err != nil || diff != "" {
					t.Fatalf("%s, %d of %d bytes: error %v, list (-want +got):\n%s", mediaType, length, len(answer), err, diff)
				}
			}
		}
	}
}
