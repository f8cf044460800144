package process

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/test/util/await"
)

func serve(t *testing.T, cfg HTTPConfig) *HTTP {
	t.Helper()
	cfg.Address = "127.0.0.1:0"
	if cfg.MetricsPath == "" {
		cfg.MetricsPath = "/metrics"
	}
	h, err := Listen(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background()) // it ends in the cleanup, after t.Context
	done := make(chan error, 1)
	go func() { done <- h.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run = %v, want nil after a stop", err)
		}
	})
	return h
}

func get(t *testing.T, h *HTTP, path string) (int, string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+h.Addr()+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(body)
}

func wantAnswer(t *testing.T, h *HTTP, path string, status int, phrase string) {
	t.Helper()
	got, body := get(t, h, path)
	if got != status || !strings.Contains(body, phrase) {
		t.Errorf("GET %s = %d %q, want %d with %q", path, got, body, status, phrase)
	}
}

func TestHealthPages(t *testing.T) {
	t.Parallel()
	h := serve(t, HTTPConfig{})
	if status, body := get(t, h, "/healthz/leader-election"); status != http.StatusOK || body != "ok" {
		t.Errorf("leader election before there is one: %d %q, want 200 ok", status, body)
	}
	if status, body := get(t, h, "/healthz"); status != http.StatusOK || body != "ok" {
		t.Errorf("healthz: %d %q, want 200 ok", status, body)
	}
	var sick error
	h.SetElection(func() error { return sick })
	wantAnswer(t, h, "/healthz/leader-election", http.StatusOK, "ok")
	sick = errors.New("failed to renew")
	wantAnswer(t, h, "/healthz/leader-election", http.StatusInternalServerError, "failed to renew")
	wantAnswer(t, h, "/healthz", http.StatusOK, "ok")
	wantAnswer(t, h, "/nothing", http.StatusNotFound, "")
}

func TestReadyListsFailedChecks(t *testing.T) {
	t.Parallel()
	h := serve(t, HTTPConfig{})
	wantAnswer(t, h, "/readyz", http.StatusOK, "ok")
	h.AddReady("driver", func() error { return errors.New("not yet") })
	h.AddReady("caches", func() error { return errors.New("claims are not synced") })
	h.AddReady("fine", func() error { return nil })
	status, body := get(t, h, "/readyz")
	want := "not ready: caches: claims are not synced\nnot ready: driver: not yet\n"
	if status != http.StatusServiceUnavailable || body != want {
		t.Errorf("readyz %d %q, want 503 %q", status, body, want)
	}
	h.AddReady("driver", func() error { return nil })
	h.AddReady("caches", func() error { return nil })
	wantAnswer(t, h, "/readyz", http.StatusOK, "ok")
}

func TestMetricsOfAllGatherers(t *testing.T) {
	t.Parallel()
	h := serve(t, HTTPConfig{MetricsPath: "/m"})
	for _, name := range []string{"first_total", "second_total"} {
		registry := prometheus.NewRegistry()
		counter := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: "test"})
		registry.MustRegister(counter)
		counter.Inc()
		h.AddMetrics(registry)
	}
	_, body := get(t, h, "/m")
	for _, line := range []string{"\nfirst_total 1\n", "\nsecond_total 1\n", "\npromhttp_metric_handler_requests_in_flight 1\n", "\npromhttp_metric_handler_requests_total{code=\"200\"} 0\n"} {
		if strings.Count(body, line) != 1 {
			t.Errorf("not exactly one line %q in:\n%s", line, body)
		}
	}
	wantAnswer(t, h, "/metrics", http.StatusNotFound, "")
}

func TestFailingGathererIsAnError(t *testing.T) {
	t.Parallel()
	h := serve(t, HTTPConfig{})
	registry := prometheus.NewRegistry()
	registry.MustRegister(brokenCollector{})
	h.AddMetrics(registry)
	wantAnswer(t, h, "/metrics", http.StatusInternalServerError, "no metrics today")
}

type brokenCollector struct{}

func (brokenCollector) Describe(chan<- *prometheus.Desc) {}

func (brokenCollector) Collect(metrics chan<- prometheus.Metric) {
	metrics <- prometheus.NewInvalidMetric(prometheus.NewDesc("broken", "test", nil, nil), errors.New("no metrics today"))
}

func TestPprofIsOptional(t *testing.T) {
	t.Parallel()
	wantAnswer(t, serve(t, HTTPConfig{}), "/debug/pprof/", http.StatusNotFound, "")
	h := serve(t, HTTPConfig{Pprof: true})
	wantAnswer(t, h, "/debug/pprof/", http.StatusOK, "goroutine")
	wantAnswer(t, h, "/debug/pprof/cmdline", http.StatusOK, "")
	wantAnswer(t, h, "/debug/pprof/symbol", http.StatusOK, "num_symbols")
	wantAnswer(t, h, "/debug/pprof/trace?seconds=0.01", http.StatusOK, "")
}

// With the metrics path "/", all paths without another page serve metrics.
func TestMetricsAtTheRoot(t *testing.T) {
	t.Parallel()
	h := serve(t, HTTPConfig{MetricsPath: "/"})
	wantAnswer(t, h, "/anything", http.StatusOK, "promhttp_metric_handler")
	wantAnswer(t, h, "/readyz", http.StatusOK, "ok")
}

func TestListenFailsWhenThePortIsTaken(t *testing.T) {
	t.Parallel()
	h := serve(t, HTTPConfig{})
	_, err := Listen(t.Context(), HTTPConfig{Address: h.Addr(), MetricsPath: "/metrics"})
	if err == nil || !strings.Contains(err.Error(), h.Addr()) {
		t.Errorf("Listen = %v, want an error that names the address", err)
	}
}

// Connections of clients that send or read nothing are closed.
func TestServerHasTimeouts(t *testing.T) {
	t.Parallel()
	for _, pprof := range []bool{false, true} {
		h := &HTTP{cfg: HTTPConfig{MetricsPath: "/metrics", Pprof: pprof}, handlerMetrics: prometheus.NewRegistry()}
		server := h.server(klog.Background())
		for name, limit := range map[string]time.Duration{
			"read": server.ReadTimeout, "header": server.ReadHeaderTimeout, "write": server.WriteTimeout,
		} {
			if limit <= 0 || limit > 30*time.Second {
				t.Errorf("%s timeout %s, want one of at most 30 seconds", name, limit)
			}
		}
		if server.IdleTimeout <= 0 || server.IdleTimeout > 5*time.Minute {
			t.Errorf("idle timeout %s, want one of at most 5 minutes", server.IdleTimeout)
		}
		if server.MaxHeaderBytes <= 0 || server.MaxHeaderBytes > 1<<20 {
			t.Errorf("headers of up to %d bytes", server.MaxHeaderBytes)
		}
	}
}

func TestCloseFreesTheAddress(t *testing.T) {
	t.Parallel()
	h, err := Listen(t.Context(), HTTPConfig{Address: "127.0.0.1:0", MetricsPath: "/metrics"})
	if err != nil {
		t.Fatal(err)
	}
	if err := h.listener.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := Listen(t.Context(), HTTPConfig{Address: h.Addr(), MetricsPath: "/metrics"})
	if err != nil {
		t.Fatalf("the address is still taken: %v", err)
	}
	_ = again.listener.Close()
}

// gathererFunc is a prometheus.Gatherer.
type gathererFunc func() ([]*dto.MetricFamily, error)

func (f gathererFunc) Gather() ([]*dto.MetricFamily, error) { return f() }

// Scrapes beyond the limit get 503. The health pages are not limited.
func TestScrapesAreLimited(t *testing.T) {
	t.Parallel()
	h := serve(t, HTTPConfig{})
	var gathering atomic.Int32
	release := make(chan struct{})
	h.AddMetrics(gathererFunc(func() ([]*dto.MetricFamily, error) {
		gathering.Add(1)
		<-release
		return nil, nil
	}))
	var scrapes sync.WaitGroup
	for range maxInFlight {
		scrapes.Go(func() { wantAnswer(t, h, "/metrics", http.StatusOK, "promhttp_metric_handler") })
	}
	await.Until(t, "all places are taken", func() bool { return gathering.Load() == maxInFlight })
	for range 3 {
		wantAnswer(t, h, "/metrics", http.StatusServiceUnavailable, "/metrics serves 5 requests at the same time")
	}
	for _, path := range []string{"/healthz", "/healthz/leader-election", "/readyz"} {
		wantAnswer(t, h, path, http.StatusOK, "ok")
	}
	close(release)
	scrapes.Wait()
	if got := gathering.Load(); got != maxInFlight {
		t.Errorf("metrics were gathered %d times, want %d", got, maxInFlight)
	}
	wantAnswer(t, h, "/metrics", http.StatusOK, `promhttp_metric_handler_requests_total{code="503"} 3`)
}

// Clients that do not read the response count for the limit.
func TestSlowReadersCountForTheLimit(t *testing.T) {
	t.Parallel()
	h := serve(t, HTTPConfig{})
	registry := prometheus.NewRegistry()
	large := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "large", Help: "test"}, []string{"value"})
	registry.MustRegister(large)
	for i := range 16 { // more than the sockets' buffers hold
		large.WithLabelValues(fmt.Sprint(i) + strings.Repeat("x", 1<<20)).Set(1)
	}
	var gathered atomic.Int32
	h.AddMetrics(gathererFunc(func() ([]*dto.MetricFamily, error) {
		gathered.Add(1)
		return registry.Gather()
	}))
	var refused atomic.Int32
	const clients = 50
	for range clients {
		var dialer net.Dialer
		conn, err := dialer.DialContext(t.Context(), "tcp", h.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		if _, err := conn.Write([]byte("GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n")); err != nil {
			t.Fatal(err)
		}
		go func() {
			if status, err := bufio.NewReaderSize(conn, 64).ReadString('\n'); err == nil && strings.Contains(status, "503") {
				refused.Add(1)
			}
		}()
	}
	await.Until(t, "all but a few clients are refused", func() bool { return refused.Load() == clients-maxInFlight })
	if got := gathered.Load(); got != maxInFlight {
		t.Errorf("metrics were gathered %d times, want %d", got, maxInFlight)
	}
	wantAnswer(t, h, "/readyz", http.StatusOK, "ok")
}

// Each profile has its own limit.
func TestProfilesAreLimited(t *testing.T) {
	t.Parallel()
	h := serve(t, HTTPConfig{Pprof: true})
	ctx, cancel := context.WithCancel(t.Context())
	var profiles sync.WaitGroup
	defer profiles.Wait()
	defer cancel()
	for range maxInFlight {
		profiles.Go(func() {
			for ctx.Err() == nil { // until it has a place
				request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+h.Addr()+"/debug/pprof/goroutine?seconds=3600", nil)
				if err != nil {
					t.Error(err)
					return
				}
				if response, err := http.DefaultClient.Do(request); err == nil {
					_ = response.Body.Close()
				}
			}
		})
	}
	await.Until(t, "the next one is refused", func() bool {
		status, body := get(t, h, "/debug/pprof/mutex")
		return status == http.StatusServiceUnavailable && strings.Contains(body, "/debug/pprof/ serves 5 requests at the same time")
	})
	wantAnswer(t, h, "/debug/pprof/cmdline", http.StatusOK, "")
	wantAnswer(t, h, "/metrics", http.StatusOK, "promhttp_metric_handler")
	wantAnswer(t, h, "/readyz", http.StatusOK, "ok")
}

// The timeout of a profile is longer than that of other pages.
func TestProfileTimeout(t *testing.T) {
	t.Parallel()
	var left time.Duration
	limitDuration(func(_ http.ResponseWriter, r *http.Request) {
		deadline, _ := r.Context().Deadline()
		left = time.Until(deadline)
	}).ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/debug/pprof/profile?seconds=3600", nil))
	if left < profileTimeout-time.Minute || left > profileTimeout {
		t.Errorf("the request ends in %s, want in %s", left, profileTimeout)
	}
}
