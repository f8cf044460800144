package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

func TestProxyKeepsConnectionsApart(t *testing.T) {
	t.Parallel()
	upstream := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.RemoteAddr)
	}))
	upstream.EnableHTTP2 = true
	upstream.StartTLS()
	t.Cleanup(upstream.Close)

	file := t.TempDir() + "/kubeconfig"
	p, err := startProxy(t.Context(), &rest.Config{Host: upstream.URL, Insecure: true}, file, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.stop)

	first := connectThrough(t, file)
	second := connectThrough(t, file)
	if before, after := first(), first(); before != after {
		t.Errorf("the requests of one connection came from %s and %s", before, after)
	}
	if address := first(); address == second() {
		t.Errorf("the requests of two connections both came from %s", address)
	}
}

// connectThrough returns a function that gets a response over a connection of its own.
func connectThrough(t *testing.T, kubeconfig string) (get func() string) {
	t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	settings, err := rest.TLSConfigFor(config)
	if err != nil {
		t.Fatal(err)
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: settings, ForceAttemptHTTP2: true}}

	return func() string {
		response, err := client.Get(config.Host + "/version")
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return string(body)
	}
}
