package e2e

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// edgeProxy imitates the proxy of an OpenYurt edge node, which goes offline once. It then confirms
// writes but drops them, and responds to reads with 400.
type edgeProxy struct {
	connection context.Context // The requests from before the outage end with it.
	isBack     atomic.Bool
	offline    sync.Map // It has the method and resource of each request during the outage.
}

func (p *edgeProxy) serve(w http.ResponseWriter, r *http.Request, forward http.Handler) {
	switch {
	case p.isBack.Load():
		forward.ServeHTTP(w, r)
		return
	case p.connection.Err() == nil:
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(p.connection, cancel)()
		forward.ServeHTTP(w, r.WithContext(ctx))
		return
	case r.Method == http.MethodGet:
		apiproxy.Fail(w, http.StatusBadRequest, metav1.StatusReasonBadRequest)
	default:
		object, _ := io.ReadAll(r.Body) // The client may have disconnected.
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		_, _ = w.Write(object)
	}
	p.offline.Store(r.Method+" "+path.Base(r.URL.Path), true)
}

func (p *edgeProxy) waitFor(t *testing.T, request string) {
	t.Helper()
	await.Until(t, "the offline proxy gets "+request, func() bool {
		_, seen := p.offline.Load(request)
		return seen
	})
}

// Only a new list tells the sidecar that its PersistentVolume is missing. So a watch must not resume
// after a 400, or the claim would stay Pending and its volume would leak.
func TestPVThatAnOfflineProxyDropsIsSavedLater(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	connection, disconnect := context.WithCancel(t.Context())
	defer disconnect()
	proxy := &edgeProxy{connection: connection}
	w.Kubeconfig = apiproxy.Start(t, w.Kubeconfig, apiproxy.Hooks{Serve: proxy.serve})
	rule, release := memdriver.Block("CreateVolume")
	w.Driver.Add(rule)
	// The claim must come by the watch. If that ended early without an event, client-go would list anyway.
	sidecar.Start(t, w.Options("--timeout=5m")).MustBeReady(t)
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	if _, err := w.Driver.WaitStarted(t.Context(), "CreateVolume", 1); err != nil {
		t.Fatal(err)
	}

	disconnect()
	release()
	for _, request := range []string{"POST persistentvolumes", "GET persistentvolumes", "GET persistentvolumeclaims"} {
		proxy.waitFor(t, request)
	}
	if pvs, err := w.PVs(t.Context()); err != nil || len(pvs) != 0 {
		t.Fatalf("PersistentVolumes %q, %v; want none while the proxy is offline", pvs, err)
	}

	proxy.isBack.Store(true)
	_, pv := w.Bound(t, "data")
	if volumes := w.Driver.Volumes(); len(volumes) != 1 || volumes[0].ID != pv.Spec.CSI.VolumeHandle {
		t.Errorf("volumes %v, want only that of the PersistentVolume, %s", volumes, pv.Spec.CSI.VolumeHandle)
	}
}

// Some proxies decode a list and encode it again as JSON, which loses its kind.
func TestListsWithoutAKind(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	var listed atomic.Bool
	w.Kubeconfig = interceptAPI(t, w.Kubeconfig, func(response http.ResponseWriter, r *http.Request) bool {
		switch query := r.URL.Query(); {
		case query.Has("sendInitialEvents"):
			http.Error(response, "no streaming lists", http.StatusBadRequest)
		case r.URL.Path == "/api/v1/persistentvolumeclaims" && !query.Has("watch"):
			list, err := w.Client.CoreV1().PersistentVolumeClaims(w.Namespace).List(r.Context(), metav1.ListOptions{})
			if err != nil {
				return false
			}
			listed.Store(true)
			response.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(response).Encode(corev1.PersistentVolumeClaimList{ListMeta: list.ListMeta, Items: list.Items})
		default:
			return false
		}
		return true
	})
	sidecar.Start(t, w.Options())
	w.Bound(t, "data")
	if !listed.Load() {
		t.Error("the sidecar got no list without a kind")
	}
}

// The manual advises this variable for such a proxy. A later client-go may ignore it.
func TestProxyThatNeverEndsAStreamingList(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var streams atomic.Int64
	w.Kubeconfig = interceptAPI(t, w.Kubeconfig, func(response http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Get("sendInitialEvents") != "true" {
			return false
		}
		streams.Add(1)
		response.Header().Set("Content-Type", "application/json")
		_ = http.NewResponseController(response).Flush() // The client may have disconnected.
		<-r.Context().Done()
		return true
	})

	o := w.Options()
	o.Env = append(o.Env, manual.Command(t, "troubleshooting.md", "KUBE_FEATURE_WatchListClient=", nil))
	sidecar.Start(t, o)
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	w.Bound(t, "data")
	expect(t, streams.Load() == 0, "no streaming list", streams.Load())

	sidecar.Start(t, w.Options())
	await.Until(t, "a sidecar without the variable meets the proxy's fault", func() bool { return streams.Load() > 0 })
}
