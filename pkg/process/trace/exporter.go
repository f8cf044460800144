package trace

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"k8s.io/klog/v2"
)

const (
	// exportTimeout limits the export of a batch of spans, including the wait for the collector.
	exportTimeout = 10 * time.Second
	// redialMax is the longest backoff between connection attempts. It is below exportTimeout, so
	// that gRPC tries to connect at least once while a batch waits.
	redialMax = 5 * time.Second
	// reportInterval is the shortest time between log lines about lost spans.
	reportInterval = 10 * time.Minute
)

// exporter wraps the OTLP exporter, and logs failed exports instead of returning their errors. It
// is used by one goroutine at a time.
type exporter struct {
	sdktrace.SpanExporter
	conn   *grpc.ClientConn
	logger klog.Logger

	// lost is the number of spans that were dropped since the last log line.
	lost     int
	loggedAt time.Time
	// done is closed by Shutdown.
	done chan struct{}
}

// newExporter returns an exporter that depends only on cfg. The OTLP library also reads the variables
// OTEL_EXPORTER_OTLP_*, but those may be meant for another program, so the options override them.
func newExporter(ctx context.Context, cfg Config) (*exporter, error) {
	conn, err := dial(cfg)
	if err != nil {
		return nil, err
	}
	// The library would print the headers that it cannot parse, and they may be secret.
	otel.SetLogger(logr.Discard())
	otlp, err := otlptracegrpc.New(ctx,
		otlptracegrpc.WithGRPCConn(conn),
		otlptracegrpc.WithHeaders(cfg.Headers),
		otlptracegrpc.WithTimeout(exportTimeout),
		otlptracegrpc.WithRetry(otlptracegrpc.RetryConfig{Enabled: false}),
	)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return &exporter{SpanExporter: otlp, conn: conn, logger: klog.FromContext(ctx), done: make(chan struct{})}, nil
}

// dial returns the connection to the collector. It connects when the first spans are sent.
func dial(cfg Config) (*grpc.ClientConn, error) {
	creds := insecure.NewCredentials()
	if cfg.Endpoint.TLS {
		roots, err := readCAFile(cfg.CAFile)
		if err != nil {
			return nil, err
		}
		creds = credentials.NewTLS(&tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12})
	}

	redial := backoff.DefaultConfig
	redial.MaxDelay = redialMax
	conn, err := grpc.NewClient(cfg.Endpoint.Target,
		grpc.WithTransportCredentials(creds),
		grpc.WithDisableServiceConfig(),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: redial, MinConnectTimeout: redialMax}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		grpc.WithUserAgent("csi-provisioner/"+cfg.Version),
	)
	if err != nil {
		return nil, fmt.Errorf("collector %q: %w", cfg.Endpoint.Target, err)
	}
	return conn, nil
}

// readCAFile returns the CA certificates in file, or nil if no file is named.
func readCAFile(file string) (*x509.CertPool, error) {
	if file == "" {
		return nil, nil //nolint:nilnil // With a nil pool, TLS uses the system's certificates.
	}
	text, err := os.ReadFile(file) //nolint:gosec // The operator has configured this path.
	if err != nil {
		return nil, fmt.Errorf("read the CA certificates for the collector: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s has no CA certificates for the collector", file)
	}
	return roots, nil
}

// ExportSpans sends spans to the collector. It drops the spans that cannot be sent, and logs their
// number at most once per reportInterval.
func (e *exporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := e.SpanExporter.ExportSpans(ctx, spans)
	if err == nil {
		return nil
	}
	e.lost += len(spans)
	stopping := status.Code(err) == codes.Canceled // At shutdown, Tracer.Run logs the lost spans.
	if now := time.Now(); !stopping && now.Sub(e.loggedAt) >= reportInterval {
		e.logger.Error(err, "Spans were dropped; provisioning is not affected",
			"lost", e.lost, "nextReport", reportInterval)
		e.loggedAt = now
		e.lost = 0
	}
	return nil
}

// Shutdown closes the connection. The SDK calls it after the last export.
func (e *exporter) Shutdown(ctx context.Context) error {
	defer close(e.done)
	return errors.Join(e.SpanExporter.Shutdown(ctx), e.conn.Close())
}
