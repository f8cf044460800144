package chaos

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
)

// fault says what happens to one request. The zero value forwards it.
type fault struct {
	// status, if not zero, is returned with this reason, and the request is not forwarded.
	status int
	reason metav1.StatusReason
	// loseRequest closes the connection without forwarding the request, loseResponse after the API server has responded.
	loseRequest, loseResponse bool
}

// proxy injects faults into the requests of sidecars to the API server.
type proxy struct {
	// notReady is set while the API server starts. It refuses all requests until it has read the roles, and a load
	// balancer sends it none.
	notReady atomic.Bool
	decide   atomic.Pointer[func(*http.Request) fault]
}

// setFaults sets the function that returns the fault of each request; nil for no faults.
func (p *proxy) setFaults(decide func(*http.Request) fault) { p.decide.Store(&decide) }

// serve forwards the request, or injects its fault. It is an apiproxy.Hooks.Serve.
func (p *proxy) serve(w http.ResponseWriter, r *http.Request, forward http.Handler) {
	var f fault
	if decide := p.decide.Load(); decide != nil && *decide != nil {
		f = (*decide)(r)
	}

	switch {
	case f.loseRequest, p.notReady.Load():
		panic(http.ErrAbortHandler)
	case f.status != 0:
		if f.status == http.StatusTooManyRequests {
			w.Header().Set("Retry-After", "1")
		}
		apiproxy.Fail(w, f.status, f.reason)
	case f.loseResponse:
		forward.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	default:
		forward.ServeHTTP(w, r)
	}
}
