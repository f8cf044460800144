package e2e

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// defaultBackoff undoes the quick retries that the sidecars of tests have.
var defaultBackoff = []string{"--retry-interval-start=1s", "--retry-interval-max=5m"}

// requestCounts has the number of requests of each kind, such as "POST events".
type requestCounts map[string]int

func (c requestCounts) eventWrites() int { return c["POST events"] + c["PATCH events"] }

func (c requestCounts) total() (n int) {
	for _, count := range c {
		n += count
	}
	return n
}

// listOfClaimsByName is the kind of request with which a check of the caches begins.
const listOfClaimsByName = "LIST persistentvolumeclaims by name"

func kindOfRequest(r *http.Request) string {
	_, words := cluster.SplitPath(r.URL.Path)
	if len(words) == 0 {
		return r.Method + " " + r.URL.Path
	}

	query := r.URL.Query()
	switch resource := words[0]; {
	case r.Method != http.MethodGet, len(words) > 1:
		return r.Method + " " + resource
	case query.Has("watch"):
		return "WATCH " + resource
	case query.Has("fieldSelector"):
		return "LIST " + resource + " by name"
	default:
		return "LIST " + resource
	}
}

// failingServer is a proxy that counts requests, and can respond to all new ones with an error.
type failingServer struct {
	// status is that of the error, or zero while requests are forwarded.
	status atomic.Int32
	// connection ends the watches that were open before the failure.
	connection context.Context
	cutWatches context.CancelFunc
	// sparedWatch is a kind of request that cutWatches leaves alone, if any.
	sparedWatch string

	mu       sync.Mutex
	requests requestCounts
}

func newFailingServer(t *testing.T) *failingServer {
	t.Helper()
	f := &failingServer{requests: requestCounts{}}
	f.connection, f.cutWatches = context.WithCancel(t.Context())
	return f
}

func (f *failingServer) failWith(status int32) { f.status.Store(status) }

func (f *failingServer) repair() { f.status.Store(0) }

// takeRequests returns the requests since its last call, including those that have failed.
func (f *failingServer) takeRequests() requestCounts {
	f.mu.Lock()
	defer f.mu.Unlock()
	taken := f.requests
	f.requests = requestCounts{}
	return taken
}

func (f *failingServer) serve(w http.ResponseWriter, r *http.Request, forward http.Handler) {
	kind := kindOfRequest(r)
	f.mu.Lock()
	f.requests[kind]++
	f.mu.Unlock()

	if status := int(f.status.Load()); status != 0 {
		apiproxy.Fail(w, status, metav1.StatusReasonUnknown) // client-go then goes by the status.
		return
	}

	if strings.HasPrefix(kind, "WATCH") && kind != f.sparedWatch && f.connection.Err() == nil {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(f.connection, cancel)()
		r = r.WithContext(ctx)
	}
	forward.ServeHTTP(w, r)
}

// A cluster may have thousands of such nodes. The watches stay open, so this counts what the deletion
// sends, and not client-go's attempts to fill the caches again.
func TestNodeWithAWaitingDeletionSparesAFailingServer(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits until the backoff has grown, and then counts requests for a minute")
	const growth, window = 30 * time.Second, time.Minute
	const maxRate = 0.3
	s := withFiles(t, memdriver.Habits{})
	server := newFailingServer(t)
	s.Kubeconfig = apiproxy.Start(t, s.Kubeconfig, apiproxy.Hooks{Serve: server.serve})
	s.createNode(s.Namespace, segmentOf(s.Namespace))
	s.startOn(s.Namespace, append([]string{lateDelayFlag}, defaultBackoff...)...)
	data := s.fillOn(s.Namespace, "data", s.defaultClass())
	s.Event(t, "data", "ProvisioningSucceeded")
	await.Until(t, "the records are cleared", func() bool { return s.countRecords() == 0 })

	server.failWith(http.StatusInternalServerError)
	s.release(data.pv)
	server.takeRequests()
	await.Until(t, "the node checks its caches", func() bool { return server.takeRequests()[listOfClaimsByName] > 0 })
	time.Sleep(growth)
	server.takeRequests()
	time.Sleep(window)
	requests := server.takeRequests()

	rate := float64(requests.total()) / window.Seconds()
	t.Logf("The node has sent %.2f requests a second: %v", rate, requests)
	if rate > maxRate {
		t.Errorf("%.2f requests a second, want at most %.1f", rate, maxRate)
	}
	s.wantIntact(data)

	server.repair()
	s.Empty(t)
}
