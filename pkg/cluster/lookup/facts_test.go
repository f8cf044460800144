package lookup

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	snapclient "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// One Reader sees a cluster without the API, then the upgraded cluster, then the class. There is no plan without it.
func TestAttributesClassAcrossClusterUpgrade(t *testing.T) {
	t.Parallel()
	const notFound = `{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"NotFound","code":404,`
	bodies := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "v1beta1") {
			http.NotFound(w, r)
			return
		}
		body := <-bodies
		w.Header().Set("Content-Type", "application/json")
		if strings.HasPrefix(body, notFound) {
			w.WriteHeader(http.StatusNotFound)
		}
		_, _ = w.Write([]byte(body))
	}))
	defer server.Close()
	client := kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})
	empty, err := cluster.NewInformers(cluster.InformersConfig{Client: client, Driver: "d"})
	if err != nil {
		t.Fatal(err)
	}
	r := &Reader{Client: client, Cache: empty, VACEnabled: func() bool { return true }, Settings: provisioning.Settings{
		Driver: "d", VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1,
		Capabilities: provisioning.Capabilities{ControllerService: true, CreateDeleteVolume: true, Modify: true},
	}}
	planWith := func(body string) (*provisioning.Plan, error) {
		bodies <- body
		claim := fixture.Claim("c").UID("c").AttributesClass("gold").Obj()
		facts := r.Facts(t.Context(), claim, fixture.Class("fast").Provisioner("d").Obj(), provisioning.Placement{})
		if facts.Unread() {
			t.Errorf("the facts count as unread after %s", body)
		}
		plan, _, err := provisioning.MakePlan(facts, r.Settings)
		return plan, err
	}

	_, err = planWith(notFound + `"message":"the server could not find the requested resource","details":{}}`)
	if err == nil || !strings.Contains(err.Error(), "does not serve VolumeAttributesClass") {
		t.Errorf("without the API: error %v", err)
	}
	_, err = planWith(notFound + `"message":"gold not found","details":{"name":"gold"}}`)
	if err == nil || strings.Contains(err.Error(), "does not serve") {
		t.Errorf("without the class: error %v", err)
	}
	plan, err := planWith(`{"kind":"VolumeAttributesClass","apiVersion":"storage.k8s.io/v1","driverName":"d","parameters":{"iops":"9"}}`)
	if err != nil || plan.Request.GetMutableParameters()["iops"] != "9" {
		t.Errorf("with the class: plan %+v, error %v", plan, err)
	}
}

// The API server answers NotFound for an object that does not exist, and for a kind that it does not serve.
func TestFoundSnapshot(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		contentType, body string
		want              error
	}{
		"the kind is not served":    {"text/plain; charset=utf-8", "404 page not found\n", source.ErrSnapshotsNotServed},
		"the object does not exist": {"application/json", `{"kind":"Status","apiVersion":"v1","status":"Failure","message":"volumesnapshots.snapshot.storage.k8s.io \"s\" not found","reason":"NotFound","details":{"name":"s","group":"snapshot.storage.k8s.io","kind":"volumesnapshots"},"code":404}`, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", tc.contentType)
				w.WriteHeader(http.StatusNotFound)
				_, _ = w.Write([]byte(tc.body))
			}))
			defer server.Close()
			client, err := snapclient.NewForConfig(&rest.Config{Host: server.URL})
			if err != nil {
				t.Fatal(err)
			}
			snapshot, err := snapshotOrNil(client.SnapshotV1().VolumeSnapshots("ns").Get(t.Context(), "s", metav1.GetOptions{}))
			if snapshot != nil || !errors.Is(err, tc.want) {
				t.Errorf("snapshot %v, error %v, want %v", snapshot, err, tc.want)
			}
			if (provisioning.PlanFacts{ContentErr: err}).Unread() {
				t.Error("the facts are reported as unread")
			}
		})
	}
}
