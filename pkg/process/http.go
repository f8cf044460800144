package process

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"math"
	"net"
	"net/http"
	"net/http/pprof"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// These are the paths of the health and readiness checks.
const (
	healthPath   = "/healthz"
	electionPath = "/healthz/leader-election"
	readyPath    = "/readyz"
)

// profiles holds the endpoints that are served if HTTPConfig.Pprof is set.
var profiles = map[string]http.HandlerFunc{
	"/debug/pprof/":        pprof.Index,
	"/debug/pprof/cmdline": pprof.Cmdline,
	"/debug/pprof/profile": pprof.Profile,
	"/debug/pprof/symbol":  pprof.Symbol,
	"/debug/pprof/trace":   pprof.Trace,
}

// HTTPConfig configures the diagnostics server.
type HTTPConfig struct {
	// Address is required, and has the form host:port or :port.
	Address string
	// MetricsPath is required, and must pass CheckMetricsPath. If it ends with "/", all paths below
	// it serve the metrics too.
	MetricsPath string
	// Pprof enables the profiles under /debug/pprof/.
	Pprof bool
}

// HTTP is the diagnostics server, which serves metrics, health checks and profiles. Checks and
// metrics may be added at any time, even concurrently, because the server starts before the
// components that provide them.
type HTTP struct {
	cfg      HTTPConfig
	listener net.Listener
	// handlerMetrics holds the metrics about the metrics handler itself.
	handlerMetrics *prometheus.Registry

	// mu guards the following fields.
	mu      sync.Mutex
	sources prometheus.Gatherers
	// electionCheck is the health check of leader election, or nil if there is none.
	electionCheck func() error
	// readyChecks holds the readiness checks by name.
	readyChecks map[string]func() error
}

// Listen binds the address and returns the server. Call Run to serve requests.
func Listen(ctx context.Context, cfg HTTPConfig) (*HTTP, error) {
	var listen net.ListenConfig
	listener, err := listen.Listen(ctx, "tcp", cfg.Address)
	if err != nil {
		return nil, fmt.Errorf("serve HTTP on %s: %w", cfg.Address, err)
	}
	return &HTTP{
		cfg:            cfg,
		listener:       listener,
		handlerMetrics: prometheus.NewRegistry(),
		readyChecks:    map[string]func() error{},
	}, nil
}

// Addr returns the bound address, with a numeric port.
func (h *HTTP) Addr() string { return h.listener.Addr().String() }

// AddMetrics adds gatherers to the metrics page.
func (h *HTTP) AddMetrics(sources ...prometheus.Gatherer) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sources = append(h.sources, sources...)
}

// AddReady adds a check to /readyz. The check returns nil if its component is ready, and must not
// block. It replaces any earlier check with the same name.
func (h *HTTP) AddReady(name string, check func() error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.readyChecks[name] = check
}

// SetElection sets the check of /healthz/leader-election. Without a check it always reports success.
func (h *HTTP) SetElection(check func() error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.electionCheck = check
}

// Run serves requests until ctx ends. Requests in flight then have one second to finish.
func (h *HTTP) Run(ctx context.Context) error {
	logger := klog.FromContext(ctx)
	server := h.server(logger)
	serveErr := make(chan error, 1)
	go func() { serveErr <- loop.Guard(ctx, "http", func() error { return server.Serve(h.listener) }) }()
	logger.Info("Serving HTTP", "address", h.Addr(), "metrics", h.cfg.MetricsPath, "pprof", h.cfg.Pprof)

	select {
	case err := <-serveErr:
		return fmt.Errorf("serve HTTP on %s: %w", h.cfg.Address, err)
	case <-ctx.Done():
	}

	shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if server.Shutdown(shutdownCtx) != nil {
		_ = server.Close()
	}
	if err := <-serveErr; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve HTTP on %s: %w", h.cfg.Address, err)
	}
	return nil
}

func (h *HTTP) server(logger klog.Logger) *http.Server {
	return &http.Server{
		Handler:           h.handler(),
		ReadTimeout:       readTimeout,
		ReadHeaderTimeout: readTimeout,
		WriteTimeout:      writeTimeout, // net/http/pprof extends this by the duration of a profile.
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          log.New(logWriter{logger}, "", 0),
	}
}

func (h *HTTP) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc(healthPath, func(w http.ResponseWriter, _ *http.Request) { writeText(w, http.StatusOK, "ok") })
	mux.HandleFunc(electionPath, h.serveElection)
	mux.HandleFunc(readyPath, h.serveReady)
	if h.cfg.Pprof {
		for pattern, serve := range profiles {
			mux.Handle(pattern, limitConcurrency(pattern, limitDuration(serve)))
		}
	}
	mux.Handle(h.cfg.MetricsPath,
		promhttp.InstrumentMetricHandler(h.handlerMetrics,
			limitConcurrency(h.cfg.MetricsPath, http.HandlerFunc(h.serveMetrics))))
	return mux
}

// serveMetrics serves all metrics, or status 500 if a gatherer fails.
func (h *HTTP) serveMetrics(w http.ResponseWriter, r *http.Request) {
	h.mu.Lock()
	sources := append(slices.Clone(h.sources), h.handlerMetrics)
	h.mu.Unlock()
	promhttp.HandlerFor(sources, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

func (h *HTTP) serveElection(w http.ResponseWriter, _ *http.Request) {
	h.mu.Lock()
	check := h.electionCheck
	h.mu.Unlock()
	if check != nil {
		if err := check(); err != nil {
			writeText(w, http.StatusInternalServerError, err.Error())
			return
		}
	}
	writeText(w, http.StatusOK, "ok")
}

func (h *HTTP) serveReady(w http.ResponseWriter, _ *http.Request) {
	h.mu.Lock()
	checks := maps.Clone(h.readyChecks)
	h.mu.Unlock()

	var notReady []string
	for name, check := range checks {
		if err := check(); err != nil {
			notReady = append(notReady, "not ready: "+name+": "+err.Error())
		}
	}

	if len(notReady) == 0 {
		writeText(w, http.StatusOK, "ok")
		return
	}
	slices.Sort(notReady)
	writeText(w, http.StatusServiceUnavailable, strings.Join(notReady, "\n")+"\n")
}

// logWriter logs messages of http.Server.
type logWriter struct{ logger klog.Logger }

func (w logWriter) Write(line []byte) (int, error) {
	w.logger.V(4).Info("HTTP server", "message", strings.TrimSpace(string(line)))
	return len(line), nil
}

// CheckAddress returns an error if address isn't valid as HTTPConfig.Address. The error's text
// continues a sentence that begins with the address.
func CheckAddress(address string) error {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return errors.New("must be host:port or :port")
	}
	if number, err := strconv.Atoi(port); err == nil && (number < 0 || number > math.MaxUint16) {
		return errors.New("has a port that is not between 0 and 65535")
	}
	return nil
}

// CheckMetricsPath returns an error if name isn't valid as HTTPConfig.MetricsPath. The error's text
// continues a sentence that begins with the path.
func CheckMetricsPath(name string, servesProfiles bool) error {
	_, isProfile := profiles[name]
	switch {
	case !strings.HasPrefix(name, "/"):
		return errors.New(`must begin with "/"`)
	case name == healthPath, name == electionPath, name == readyPath, servesProfiles && isProfile:
		return errors.New("is already used by another endpoint of the same server")
	case path.Clean(name) != name && path.Clean(name)+"/" != name, // A trailing slash is allowed.
		strings.ContainsAny(name, "{}?# \t\r\n"):
		return errors.New("is not a clean path")
	}
	return nil
}

// These limits protect the diagnostics server, which has no authentication.
const (
	readTimeout    = 10 * time.Second
	writeTimeout   = 30 * time.Second
	idleTimeout    = 2 * time.Minute
	profileTimeout = 5 * time.Minute // This limits a CPU profile or a trace.
	maxHeaderBytes = 64 << 10
	closeTimeout   = time.Second
)

// maxInFlight limits the concurrent requests for the metrics, and for each profile. That bounds the
// memory, because a scrape holds all samples until the client has read them, and a profile needs
// even more. It is enough for two Prometheus servers with retries.
const maxInFlight = 5

// limitConcurrency serves at most maxInFlight requests at once, and answers the others with 503. A
// client that doesn't read its response counts until the write timeout. Health checks aren't limited.
func limitConcurrency(pattern string, next http.Handler) http.Handler {
	running := make(chan struct{}, maxInFlight)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
			next.ServeHTTP(w, r)
		default:
			w.Header().Set("Connection", "close")
			writeText(w, http.StatusServiceUnavailable,
				fmt.Sprintf("%s serves %d requests at the same time, try again later\n", pattern, maxInFlight))
		}
	})
}

// limitDuration applies profileTimeout to a request, because net/http/pprof accepts any duration.
func limitDuration(next http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), profileTimeout)
		defer cancel()
		next(w, r.WithContext(ctx))
	})
}

func writeText(w http.ResponseWriter, status int, body string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(body))
}
