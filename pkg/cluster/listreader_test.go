package cluster

import (
	"bufio"
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
)

// The reader gives what client-go decodes, and never a part of it, wherever the answer is cut.
func TestListReader(t *testing.T) {
	t.Parallel()
	c := &Cache{trim: newTrimmer(testDriver, "").pv}
	reader := &listReader{example: &corev1.PersistentVolume{}}
	for _, items := range [][]corev1.PersistentVolume{nil, {*fullPV(testDriver), *fullPV("other.test"), *atVersion(3)}} {
		whole := &corev1.PersistentVolumeList{ResourceVersion: "7", Items: items}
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
				got, _, err := reader.read(c, bufio.NewReader(bytes.NewReader(answer[:length])))
				if err != nil && length < len(answer) {
					continue
				}
				if diff := cmp.Diff(want, got, cmp.Transformer("pv", (*boundPV).pv), cmp.AllowUnexported(trimmedItem{}, foreignPV{}, compact{})); err != nil || diff != "" {
					t.Fatalf("%s, %d of %d bytes: error %v, list (-want +got):\n%s", mediaType, length, len(answer), err, diff)
				}
			}
		}
	}
}

// Pages grow with small objects only, and only if they are trimmed as they arrive. Each is a consistent read.
func TestPagesAreSizedInBytes(t *testing.T) {
	t.Parallel()
	const volumes = pageSize + 2
	for name, tc := range map[string]struct {
		mediaType   string
		padding     int
		least, most int // the limit of the second page
	}{
		"tiny objects":  {runtime.ContentTypeProtobuf, 0, maxPageItems, maxPageItems},
		"usual objects": {runtime.ContentTypeProtobuf, 2000, targetPageBytes / 2200, targetPageBytes / 2000},
		"huge objects":  {runtime.ContentTypeProtobuf, 40_000, pageSize, pageSize},
		"JSON":          {runtime.ContentTypeJSON, 0, pageSize, pageSize},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			limits, padding := make(chan int, volumes), map[string]string{"padding": strings.Repeat("x", tc.padding)}
			format, _ := runtime.SerializerInfoForMediaType(scheme.Codecs.SupportedMediaTypes(), tc.mediaType)
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Query().Has("resourceVersion") {
					t.Errorf("%s is no consistent read", r.URL)
				}
				from, _ := strconv.Atoi(r.FormValue("continue"))
				limit, _ := strconv.Atoi(r.FormValue("limit"))
				limits <- limit
				page := &corev1.PersistentVolumeList{ResourceVersion: "7"}
				for i := from; i < min(from+limit, volumes); i++ {
					page.Items = append(page.Items, corev1.PersistentVolume{Name: fmt.Sprint("pv-", i), Annotations: padding})
				}
				if from+limit < volumes {
					page.Continue = strconv.Itoa(from + limit)
				}
				w.Header().Set("Content-Type", tc.mediaType)
				if err := scheme.Codecs.EncoderForVersion(format.Serializer, corev1.SchemeGroupVersion).Encode(page, w); err != nil {
					t.Error(err)
				}
			}))
			defer server.Close()
			i, err := NewInformers(InformersConfig{Client: kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL}), Driver: testDriver})
			if err != nil {
				t.Fatal(err)
			}
			listed, err := i.pvs.listInPages(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if list := listed.(*internalversion.List); len(list.Items) != volumes || list.ResourceVersion != "7" {
				t.Fatalf("%d of %d objects at version %q", len(list.Items), volumes, list.ResourceVersion)
			}
			if first, second := <-limits, <-limits; first != pageSize || second < tc.least || second > tc.most {
				t.Errorf("limits %d and %d, want %d and %d to %d", first, second, pageSize, tc.least, tc.most)
			}
		})
	}
}
