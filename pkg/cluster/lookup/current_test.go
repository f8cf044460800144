package lookup

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// heldServer has a claim and no PersistentVolume. It answers when released is closed.
type heldServer struct {
	released    chan struct{}
	claims, pvs atomic.Int32 // requests
}

func (s *heldServer) RoundTrip(r *http.Request) (*http.Response, error) {
	code, body, count := http.StatusNotFound, `{"kind":"Status","apiVersion":"v1","reason":"NotFound","code":404}`, &s.pvs
	if strings.Contains(r.URL.Path, "persistentvolumeclaims") {
		code, count = http.StatusOK, &s.claims
		body = `{"kind":"PersistentVolumeClaim","apiVersion":"v1","metadata":{"name":"c","uid":"c","resourceVersion":"7"}}`
	}
	count.Add(1)
	<-s.released
	return &http.Response{
		StatusCode: code, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(strings.NewReader(body)),
	}, nil
}

// Before the caches have caught up, a claim and its PersistentVolume are read together, for a few claims at a time.
func TestCurrentReadsTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &heldServer{released: make(chan struct{})}
		client := kubernetes.NewForConfigOrDie(&rest.Config{Host: "http://localhost", Transport: server, QPS: -1})
		behind, err := cluster.NewInformers(cluster.InformersConfig{Client: client, Driver: "d"})
		if err != nil {
			t.Fatal(err)
		}
		r := &Reader{Client: client, Cache: behind, Settings: provisioning.Settings{VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1}}
		var workers sync.WaitGroup
		for range 100 {
			workers.Go(func() {
				claim, pv, err := r.Current(t.Context(), fixture.Claim("c").UID("c").Obj())
				if err != nil || pv != nil || claim.ResourceVersion != "7" {
					t.Errorf("got %v, %v, %v; want the claim of the API server", claim, pv, err)
				}
			})
		}
		wantRequests := func(want int32) {
			t.Helper()
			if claims, pvs := server.claims.Load(), server.pvs.Load(); claims != want || pvs != want {
				t.Errorf("%d claims and %d PersistentVolumes are read, want %d of each", claims, pvs, want)
			}
		}
		synctest.Wait()
		wantRequests(maxConcurrentReads)
		close(server.released)
		workers.Wait()
		wantRequests(100)
	})
}
