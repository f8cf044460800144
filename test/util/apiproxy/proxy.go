// Package apiproxy puts a test between a program and the API server, where it can respond to,
// delay or count the program's requests.
package apiproxy

import (
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

// Hooks are optional, and are called concurrently.
type Hooks struct {
	// Request sees each request first. One that it has answered is not forwarded.
	Request func(http.ResponseWriter, *http.Request) (answered bool)
	// Response may change a response of the API server.
	Response func(*http.Response) error
	// Serve takes the place of Request for a test that also acts after a request has been forwarded.
	Serve func(w http.ResponseWriter, r *http.Request, forward http.Handler)
}

// Start runs a proxy until the test ends, and returns a kubeconfig for it. Requests have the rights of kubeconfig.
func Start(tb testing.TB, kubeconfig string, hooks Hooks) string {
	tb.Helper()
	check := func(err error) {
		if err != nil {
			tb.Fatalf("start a proxy of the API server: %v", err)
		}
	}
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	check(err)
	target, err := url.Parse(config.Host)
	check(err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(config)
	check(err)
	proxy.ErrorLog = log.New(io.Discard, "", 0) // Watches end with an error.
	// When the API server is down, the client's connection breaks as well.
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	proxy.ModifyResponse = hooks.Response
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if hooks.Serve != nil {
			hooks.Serve(w, r, proxy)
		} else if answered := hooks.Request != nil && hooks.Request(w, r); !answered {
			proxy.ServeHTTP(w, r)
		}
	}))
	tb.Cleanup(server.Close)
	tb.Cleanup(server.CloseClientConnections)
	file := filepath.Join(tb.TempDir(), "kubeconfig")
	check(clientcmd.WriteToFile(clientcmdapi.Config{
		Clusters: map[string]*clientcmdapi.Cluster{"proxy": {Server: server.URL}},
		Contexts: map[string]*clientcmdapi.Context{"proxy": {Cluster: "proxy"}}, CurrentContext: "proxy",
	}, file))
	return file
}

// Fail responds with an error, as the API server would.
func Fail(w http.ResponseWriter, code int, reason metav1.StatusReason) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(metav1.Status{ // The client may have disconnected.
		APIVersion: "v1", Kind: "Status",
		Status: metav1.StatusFailure, Code: int32(code), Reason: reason, Message: "injected " + string(reason),
	})
}
