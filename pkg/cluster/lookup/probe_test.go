package lookup

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// client-go repeats a request that gets a 429 with Retry-After, and the probe would then time out.
func TestProbeSeesTheFirst429(t *testing.T) {
	t.Parallel()
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		if !strings.HasPrefix(r.URL.RequestURI(), "/api/v1/persistentvolumes?fieldSelector=metadata.name%3D") {
			t.Errorf("the probe is %s", r.URL)
		}
		w.Header().Set("Retry-After", "0")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer server.Close()
	reader := &Reader{Client: kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})}
	err := reader.Probe(t.Context())
	if !apierrors.IsTooManyRequests(err) || requests.Load() != 1 {
		t.Errorf("%v after %d requests", err, requests.Load())
	}
}

// client-go has a message of its own for a 429, which must not replace that of the API server.
func TestProbeTellsALostEtcdFromABusyServer(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusTooManyRequests)
		_, _ = io.WriteString(w, `{"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 429,
			"reason": "TooManyRequests", "message": "storage is (re)initializing"}`)
	}))
	defer server.Close()

	reader := &Reader{Client: kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})}
	if err := reader.Probe(t.Context()); !apierrors.IsTooManyRequests(err) || apierr.Busy(err) {
		t.Errorf("got %v, want a 429 that doesn't count as busy", err)
	}
}
