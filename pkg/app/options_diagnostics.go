package app

import (
	"cmp"

	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
)

// HTTPOptions configure the HTTP server for metrics and health checks.
type HTTPOptions struct {
	// Address is host:port or :port; empty means no server. MetricsAddress is an older name of the same.
	Address, MetricsAddress string
	// MetricsPath begins with "/" and collides with no other path.
	MetricsPath string
	// Pprof serves /debug/pprof/.
	Pprof bool
}

func (h *HTTPOptions) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&h.Address, "http-endpoint", "", "`host:port` or :port of the HTTP server for metrics, /healthz, /healthz/leader-election and /readyz. Empty disables it.")
	fs.StringVar(&h.MetricsAddress, "metrics-address", "", "Deprecated, use --http-endpoint, which takes the same `host:port`; only one of both may be set.")
	fs.StringVar(&h.MetricsPath, "metrics-path", "/metrics", "HTTP `path` of the metrics.")
	fs.BoolVar(&h.Pprof, "enable-pprof", false, "Serve /debug/pprof/ too, without authentication.")
}

func (h *HTTPOptions) validate(_ Environment, f *findings) {
	f.warnf(h.MetricsAddress != "", "--metrics-address is deprecated: use --http-endpoint=%s", h.MetricsAddress)
	if h.address() == "" {
		f.warnf(h.Pprof, "--enable-pprof does nothing without --http-endpoint")
		return
	}
	if h.Address != "" && h.MetricsAddress != "" {
		f.errorf("--http-endpoint=%s and --metrics-address=%s exclude each other: remove --metrics-address, which is deprecated", h.Address, h.MetricsAddress)
	}
	if err := process.CheckAddress(h.Address); h.Address != "" && err != nil {
		f.errorf("--http-endpoint=%s %w", h.Address, err)
	}
	if err := process.CheckAddress(h.MetricsAddress); h.MetricsAddress != "" && err != nil {
		f.errorf("--metrics-address=%s %w", h.MetricsAddress, err)
	}
	if err := process.CheckMetricsPath(h.MetricsPath, h.Pprof); err != nil {
		f.errorf("--metrics-path=%s %w", h.MetricsPath, err)
	}
}

func (h *HTTPOptions) address() string { return cmp.Or(h.Address, h.MetricsAddress) }

// TracesOptions configure the export of traces.
type TracesOptions struct {
	// Endpoint is the collector, as trace.ParseEndpoint reads it; empty means no traces.
	Endpoint string
}

func (t *TracesOptions) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&t.Endpoint, "otlp-endpoint", "", "`host:port` of a collector to export traces to, over OTLP/gRPC: without encryption, or with TLS if https:// precedes it. Empty disables traces.")
}

func (t *TracesOptions) validate(env Environment, f *findings) {
	if t.Endpoint == "" {
		return
	}
	if _, err := trace.ParseEndpoint(t.Endpoint); err != nil {
		f.errorf("--otlp-endpoint %w", err)
		return
	}
	// Variables are often injected into all containers, and may be meant for another SDK.
	_, errs := t.config(env)
	for _, err := range errs {
		f.warnf(true, "no traces are exported: %v", err)
	}
}

// config returns the configuration of traces without its Version, and all errors in it.
func (t *TracesOptions) config(env Environment) (trace.Config, []error) {
	var f findings
	endpoint, err := trace.ParseEndpoint(t.Endpoint)
	if err != nil {
		f.errorf("--otlp-endpoint %w", err)
	}
	headers, err := trace.ParseHeaders(env.otlpHeaders)
	if err != nil {
		f.errorf("the environment variable OTEL_EXPORTER_OTLP_HEADERS %w", err)
	}
	ratio, err := trace.ParseRatio(env.traceSampler, env.traceSamplerArg)
	if err != nil {
		f.errorf("the environment variable %w", err)
	}
	return trace.Config{Endpoint: endpoint, Ratio: ratio, Headers: headers, CAFile: env.otlpCertificate, Instance: env.hostname}, f.errs
}
