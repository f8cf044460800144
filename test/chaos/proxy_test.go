package chaos

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

// fault says what happens to one request. The zero value forwards it.
type fault struct {
	// status, if not zero, is returned with this reason, and the request is not forwarded.
	status int
	reason metav1.StatusReason
	// afterResponse, if not nil, is called between the API server's response and that to the client.
	afterResponse func()
	// loseRequest closes the connection without forwarding the request, loseResponse after the API server has responded.
	loseRequest, loseResponse bool
}

// proxy forwards requests of sidecars to the API server and injects faults.
type proxy struct {
	server  *httptest.Server
	reverse *httputil.ReverseProxy
	// notReady is set while the API server starts. It refuses all requests until it has read the roles, and a load
	// balancer sends it none.
	notReady atomic.Bool

	mu     sync.Mutex
	decide func(*http.Request) fault // nil: no faults
}

// newProxy starts a proxy for the API server of config and stops it when the test ends. It forwards the client's credentials
// and adds none.
func newProxy(tb testing.TB, config *rest.Config) *proxy {
	tb.Helper()
	backend, err := url.Parse(config.Host)
	if err != nil {
		tb.Fatal(err)
	}
	transport, err := rest.TransportFor(rest.AnonymousClientConfig(config))
	if err != nil {
		tb.Fatal(err)
	}
	quiet := log.New(io.Discard, "", 0)
	p := &proxy{reverse: &httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(backend) },
		Transport:     transport,
		FlushInterval: -1,
		ErrorLog:      quiet,
		// When the API server is down, the client's connection breaks as well.
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	}}
	// Credentials are sent only over TLS.
	p.server = httptest.NewUnstartedServer(p)
	p.server.Config.ErrorLog = quiet // Broken connections are expected.
	p.server.StartTLS()
	tb.Cleanup(func() {
		p.server.CloseClientConnections()
		p.server.Close()
	})
	return p
}

// setFaults sets the function that returns the fault of each request; nil for no faults.
func (p *proxy) setFaults(decide func(*http.Request) fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.decide = decide
}

func (p *proxy) faultFor(r *http.Request) fault {
	p.mu.Lock()
	decide := p.decide
	p.mu.Unlock()
	if decide == nil {
		return fault{}
	}
	return decide(r)
}

// ServeHTTP forwards the request, or injects its fault.
func (p *proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f := p.faultFor(r)
	switch {
	case f.loseRequest, p.notReady.Load():
		panic(http.ErrAbortHandler)
	case f.status != 0:
		writeError(w, f)
	case f.loseResponse || f.afterResponse != nil:
		response := newBufferedResponse()
		p.reverse.ServeHTTP(response, r)
		if f.afterResponse != nil {
			f.afterResponse()
		}
		if f.loseResponse {
			panic(http.ErrAbortHandler)
		}
		response.writeTo(w)
	default:
		p.reverse.ServeHTTP(w, r)
	}
}

func writeError(w http.ResponseWriter, f fault) {
	w.Header().Set("Content-Type", "application/json")
	if f.status == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", "1")
	}
	w.WriteHeader(f.status)
	_ = json.NewEncoder(w).Encode(metav1.Status{ // The client may have disconnected.
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Status"},
		Status:   metav1.StatusFailure, Message: "injected fault", Reason: f.reason, Code: int32(f.status), //nolint:gosec // an HTTP status
	})
}

// kubeconfig writes a kubeconfig that reaches the API server through the proxy with the credentials of config.
func (p *proxy) kubeconfig(tb testing.TB, config *rest.Config) string {
	tb.Helper()
	const name = "chaos"
	file := filepath.Join(tb.TempDir(), "kubeconfig")
	err := clientcmd.WriteToFile(clientcmdapi.Config{
		Clusters: map[string]*clientcmdapi.Cluster{name: {
			Server:                   p.server.URL,
			CertificateAuthorityData: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.server.Certificate().Raw}),
		}},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{name: {Token: config.BearerToken}},
		Contexts:       map[string]*clientcmdapi.Context{name: {Cluster: name, AuthInfo: name}},
		CurrentContext: name,
	}, file)
	if err != nil {
		tb.Fatal(fmt.Errorf("write the kubeconfig of the proxy: %w", err))
	}
	return file
}

// bufferedResponse is an http.ResponseWriter that keeps the response in memory.
type bufferedResponse struct {
	header http.Header
	status int
	body   []byte
}

func newBufferedResponse() *bufferedResponse {
	return &bufferedResponse{header: http.Header{}, status: http.StatusOK}
}

// Header returns the header.
func (k *bufferedResponse) Header() http.Header { return k.header }

// WriteHeader stores the status.
func (k *bufferedResponse) WriteHeader(status int) { k.status = status }

// Write stores a part of the body.
func (k *bufferedResponse) Write(part []byte) (int, error) {
	k.body = append(k.body, part...)
	return len(part), nil
}

func (k *bufferedResponse) writeTo(w http.ResponseWriter) {
	maps.Copy(w.Header(), k.header)
	w.WriteHeader(k.status)
	_, _ = w.Write(k.body) // The client may have disconnected.
}
