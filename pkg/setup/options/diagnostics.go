package options

import (
	"cmp"
	"net"
	"net/netip"
	"strings"

	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
)

// HTTP holds the flags of the metrics and health server. app.HTTPOptions documents the fields.
type HTTP struct {
	Address        string
	MetricsAddress string
	MetricsPath    string
	Pprof          bool
}

func (*HTTP) title() string { return "HTTP" }

func (h *HTTP) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&h.Address, "http-endpoint", "",
		"`host:port` or :port of the HTTP server for metrics, /healthz, /healthz/leader-election and /readyz. Empty disables it.")
	fs.StringVar(&h.MetricsAddress, "metrics-address", "",
		"Deprecated: use --http-endpoint, which takes the same `host:port`. Only one of the two can be set.")
	fs.StringVar(&h.MetricsPath, "metrics-path", "/metrics", "HTTP `path` of the metrics.")
	fs.BoolVar(&h.Pprof, "enable-pprof", false, "Serve /debug/pprof/ at --http-endpoint, without authentication.")
}

func (h *HTTP) validate(_ Environment, f *Findings) {
	f.warnIf(h.MetricsAddress != "", "--metrics-address is deprecated: use --http-endpoint=%s", h.MetricsAddress)
	if h.Endpoint() == "" {
		f.warnIf(h.Pprof, "--enable-pprof has no effect without --http-endpoint")
		return
	}

	if h.Address != "" && h.MetricsAddress != "" {
		f.Errorf("--http-endpoint=%s and --metrics-address=%s are mutually exclusive: remove --metrics-address, which is deprecated",
			h.Address, h.MetricsAddress)
	}
	if err := process.CheckAddress(withBrackets(h.Address)); h.Address != "" && err != nil {
		f.Errorf("--http-endpoint=%s %w", h.Address, err)
	}
	if err := process.CheckAddress(withBrackets(h.MetricsAddress)); h.MetricsAddress != "" && err != nil {
		f.Errorf("--metrics-address=%s %w", h.MetricsAddress, err)
	}
	if err := process.CheckMetricsPath(h.MetricsPath, h.Pprof); err != nil {
		f.Errorf("--metrics-path=%s %w", h.MetricsPath, err)
	}
}

// Endpoint returns the address to listen on, or "" if the server is disabled.
func (h *HTTP) Endpoint() string { return withBrackets(cmp.Or(h.Address, h.MetricsAddress)) }

// withBrackets adds the brackets around an IPv6 host in host:port if they are missing. A manifest
// cannot put them around $(POD_IP), because it does not know the cluster's IP family.
func withBrackets(address string) string {
	host, port, _ := strings.CutLast(address, ":")
	if ip, err := netip.ParseAddr(host); err != nil || !ip.Is6() || port == "" {
		return address
	}
	return net.JoinHostPort(host, port)
}

// Traces holds the flag for exporting OpenTelemetry traces. app.TracesOptions documents the field.
type Traces struct {
	Endpoint string
}

func (*Traces) title() string { return "Tracing" }

func (t *Traces) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&t.Endpoint, "otlp-endpoint", "",
		"`host:port` of an OTLP/gRPC collector for traces. The connection is unencrypted unless the address starts with https://. Empty disables tracing.")
}

func (t *Traces) validate(env Environment, f *Findings) {
	if t.Endpoint == "" {
		return
	}
	if _, err := trace.ParseEndpoint(t.Endpoint); err != nil {
		f.Errorf("--otlp-endpoint %w", err)
		return
	}
	// Invalid OTEL_* variables cause only warnings, because they are often injected into all
	// containers and may be meant for another SDK.
	_, errs := t.config(env)
	for _, err := range errs {
		f.warnIf(true, "no traces are exported: %v", err)
	}
}

// config builds the tracing configuration, except for its Version, and returns every error it finds.
func (t *Traces) config(env Environment) (trace.Config, []error) {
	var f Findings
	endpoint, err := trace.ParseEndpoint(t.Endpoint)
	if err != nil {
		f.Errorf("--otlp-endpoint %w", err)
	}
	headers, err := trace.ParseHeaders(env.otlpHeaders)
	if err != nil {
		f.Errorf("the environment variable OTEL_EXPORTER_OTLP_HEADERS %w", err)
	}
	ratio, err := trace.ParseRatio(env.traceSampler, env.traceSamplerArg)
	if err != nil {
		f.Errorf("the environment variable %w", err)
	}
	return trace.Config{
		Endpoint: endpoint,
		Ratio:    ratio,
		Headers:  headers,
		CAFile:   env.otlpCertificate,
		Instance: env.Hostname,
	}, f.Errs
}
