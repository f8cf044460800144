package query

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

func TestCommandsOnlyRead(t *testing.T) {
	t.Parallel()
	var seen []string
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { seen = append(seen, r.Method) }))
	defer server.Close()
	client := &http.Client{Transport: readOnly(http.DefaultTransport)}
	for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
		request, err := http.NewRequestWithContext(t.Context(), method, server.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := client.Do(request)
		if err == nil {
			err = response.Body.Close()
		}
		if (err == nil) != (method == http.MethodGet) {
			t.Errorf("%s: %v", method, err)
		}
	}
	if !slices.Equal(seen, []string{http.MethodGet}) {
		t.Errorf("requests %q came through", seen)
	}
}

func TestCapabilitiesWithoutANameInTheSpecification(t *testing.T) {
	t.Parallel()
	id, err := IdentityOf("d", []string{"VOLUME_CONDITION"})
	id.Controller[42] = struct{}{}
	want := []string{"CONTROLLER_SERVICE", "VOLUME_CONDITION", "unknown controller capability 42"}
	if got := CapabilityNames(id); err != nil || !id.Controller.Has(11) || !slices.Equal(got, want) {
		t.Errorf("%q, %v", got, err)
	}
}

// The server answers no request until all have arrived, and that must happen before a rate limit of one
// request in a thousand seconds would let the second one pass.
func TestClientsSendRequestsConcurrently(t *testing.T) {
	t.Parallel()
	const requestsPerClient = 50
	for name, http2 := range map[string]bool{"HTTP 2": true, "HTTP 1.1, as behind a proxy": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var arrived atomic.Int32
			allArrived := make(chan struct{})
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if arrived.Add(1) == 2*requestsPerClient {
					close(allArrived)
				}
				select {
				case <-allArrived:
				case <-r.Context().Done():
				}
			}))
			server.EnableHTTP2 = http2
			server.StartTLS()
			defer server.Close()

			o := withFlags(t, "--server="+server.URL, "--insecure-skip-tls-verify", "--kube-api-qps=0.001", "--kube-api-burst=1")
			clients, err := Clients(t.Context(), o.Options)
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			requests, ctx := errgroup.WithContext(ctx)
			for range requestsPerClient {
				requests.Go(func() error { return clients.Core.CoreV1().RESTClient().Post().Do(ctx).Error() })
				requests.Go(func() error { return clients.Caches.CoreV1().RESTClient().Verb(http.MethodPatch).Do(ctx).Error() })
			}
			if err := requests.Wait(); err != nil {
				t.Error(err)
			}
		})
	}
}
