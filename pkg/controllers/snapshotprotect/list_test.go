package snapshotprotect

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	snapclient "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned/typed/volumesnapshot/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	restfake "k8s.io/client-go/rest/fake"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// listingMetadata adds the REST client that a fake clientset lacks. That client answers each request
// with the metadata of the fake's snapshots, without the last cutOff bytes.
type listingMetadata struct {
	snapclientset.Interface
	cutOff int
}

type withRESTClient struct {
	snapclient.SnapshotV1Interface
	client rest.Interface
}

func (w withRESTClient) RESTClient() rest.Interface { return w.client }

func (l listingMetadata) SnapshotV1() snapclient.SnapshotV1Interface {
	client := &restfake.RESTClient{NegotiatedSerializer: scheme.Codecs, Client: restfake.CreateHTTPClient(l.respond)}
	return withRESTClient{l.Interface.SnapshotV1(), client}
}

func (l listingMetadata) respond(r *http.Request) (*http.Response, error) {
	snapshots, err := l.Interface.SnapshotV1().VolumeSnapshots(metav1.NamespaceAll).List(r.Context(), metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	list := &metav1.PartialObjectMetadataList{APIVersion: "meta.k8s.io/v1", Kind: "PartialObjectMetadataList", ResourceVersion: "1"}
	for _, snapshot := range snapshots.Items {
		list.Items = append(list.Items, metav1.PartialObjectMetadata{ObjectMeta: snapshot.ObjectMeta})
	}
	body, err := runtime.Encode(protobuf.NewSerializer(nil, nil), list)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body[:len(body)-l.cutOff]))}, nil
}

func TestSweepListsOnlyMetadataFromTheWatchCache(t *testing.T) {
	t.Parallel()
	list := &metav1.PartialObjectMetadataList{
		APIVersion: "meta.k8s.io/v1", Kind: "PartialObjectMetadataList",
		ResourceVersion: "7",
		Items: []metav1.PartialObjectMetadata{
			{ObjectMeta: fixture.Snapshot("plain").Obj().ObjectMeta}, {ObjectMeta: protectedSnapshot().Obj().ObjectMeta},
		},
	}
	inProtobuf, protobufErr := runtime.Encode(protobuf.NewSerializer(nil, nil), list)
	inJSON, jsonErr := json.Marshal(list)
	if err := errors.Join(protobufErr, jsonErr); err != nil {
		t.Fatal(err)
	}

	for name, tc := range map[string]struct {
		response []byte
		wantErr  bool
	}{
		"protobuf":           {inProtobuf, false},
		"JSON from a proxy":  {inJSON, false},
		"truncated protobuf": {inProtobuf[:len(inProtobuf)/2], true},
		"an empty response":  {nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if accept := r.Header.Get("Accept"); r.URL.RawQuery != "resourceVersion=0" || !strings.Contains(accept, "as=PartialObjectMetadataList") {
					t.Errorf("the request is for %s as %s", r.URL, accept)
				}
				_, _ = w.Write(tc.response)
			}))
			defer server.Close()
			c := (&world{}).controller(t)
			c.cfg.Snapshots = snapclientset.NewForConfigOrDie(&rest.Config{Host: server.URL})

			found, err := c.candidates(t.Context())
			if (err != nil) != tc.wantErr {
				t.Fatalf("error %v, want one: %t", err, tc.wantErr)
			}
			if err == nil && (len(found) != 1 || found[0].uid != "s") {
				t.Errorf("found %v, want the snapshot with the finalizer", found)
			}
		})
	}
}
