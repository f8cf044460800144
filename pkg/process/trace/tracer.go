package trace

import (
	"context"
	"fmt"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdkresource "go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	oteltrace "go.opentelemetry.io/otel/trace"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

// flushTimeout is how long the last spans may take to reach the collector during shutdown.
const flushTimeout = 2 * time.Second

// Tracer starts OpenTelemetry spans and exports them. It is safe for concurrent use.
type Tracer struct {
	exporter *exporter
	provider *sdktrace.TracerProvider
	tracer   oteltrace.Tracer
}

// New returns a Tracer, without connecting to the collector yet. Besides cfg, the OpenTelemetry SDK
// reads environment variables with the prefix OTEL_.
func New(ctx context.Context, cfg Config) (*Tracer, error) {
	attributes := []attribute.KeyValue{semconv.ServiceName("csi-provisioner"), semconv.ServiceVersion(cfg.Version)}
	if cfg.Instance != "" {
		attributes = append(attributes, semconv.ServiceInstanceID(cfg.Instance))
	}
	service, err := sdkresource.New(ctx, sdkresource.WithAttributes(attributes...), sdkresource.WithFromEnv())
	if err != nil {
		return nil, fmt.Errorf("traces: read OTEL_RESOURCE_ATTRIBUTES: %w", err)
	}
	spanExporter, err := newExporter(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("traces: %w", err)
	}

	logger := klog.FromContext(ctx)
	logger.Info("Exporting traces", "collector", cfg.Endpoint.Target, "tls", cfg.Endpoint.TLS, "ratio", cfg.Ratio)
	provider := sdktrace.NewTracerProvider(
		sdktrace.WithResource(service),
		sdktrace.WithIDGenerator(idGenerator{}),
		sdktrace.WithSampler(uuidSampler{sdktrace.TraceIDRatioBased(cfg.Ratio)}),
		sdktrace.WithBatcher(spanExporter, resetInvalidBatchOptions(logger)),
	)
	return &Tracer{
		exporter: spanExporter,
		provider: provider,
		tracer:   provider.Tracer("github.com/csi-sidecars/external-provisioner"),
	}, nil
}

// maxQueueSize bounds OTEL_BSP_MAX_QUEUE_SIZE, because the whole queue is allocated at the start.
const maxQueueSize = 1 << 20

// resetInvalidBatchOptions returns an option that checks the batch settings, which the SDK reads from
// OTEL_BSP_*. If a value would make the SDK panic or spin, the option restores the SDK's defaults.
func resetInvalidBatchOptions(logger klog.Logger) sdktrace.BatchSpanProcessorOption {
	return func(o *sdktrace.BatchSpanProcessorOptions) {
		if o.BatchTimeout > 0 && o.MaxExportBatchSize > 0 && o.MaxQueueSize > 0 && o.MaxQueueSize <= maxQueueSize {
			return
		}
		logger.Error(nil, "Ignoring the delay and sizes of OTEL_BSP_*: one is out of range", "maxSize", maxQueueSize)
		o.BatchTimeout = sdktrace.DefaultScheduleDelay * time.Millisecond
		o.MaxExportBatchSize = sdktrace.DefaultMaxExportBatchSize
		o.MaxQueueSize = sdktrace.DefaultMaxQueueSize
	}
}

// Run waits for the end of ctx and then exports the remaining spans, for at most two seconds. Spans
// that end later are lost.
func (t *Tracer) Run(ctx context.Context) error {
	<-ctx.Done()
	flushCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()
	if err := t.provider.Shutdown(flushCtx); err != nil {
		_ = t.exporter.conn.Close() // This ends a running export.
		<-t.exporter.done           // After this, the count of lost spans is final.
		klog.FromContext(ctx).Info("The last spans were dropped", "lost", t.exporter.lost, "err", err)
	}
	return nil
}

// Subject describes the volume of a span by the names of its claim, PersistentVolume, StorageClass
// and CSI driver. Empty fields are left out of the span's attributes.
type Subject struct {
	// UID determines the trace ID. It is the claim's UID or, if there is no claim, that of the PV.
	UID       string
	Namespace string
	Claim     string
	PV        string
	Class     string
	Driver    string
}

// Start starts the span for one attempt to process a volume. The span has no parent, and belongs to
// the subject's trace. It records the outcome Done, unless Fail or RecordRequeue changes that. The
// caller must call End. A nil Tracer returns a nil Span.
func (t *Tracer) Start(ctx context.Context, name string, subject Subject) (context.Context, *Span) {
	if t == nil {
		return ctx, nil
	}

	attributes := make([]attribute.KeyValue, 0, 7)
	for _, attr := range []attribute.KeyValue{
		driverKey.String(subject.Driver),
		semconv.K8SNamespaceName(subject.Namespace),
		semconv.K8SPersistentvolumeclaimName(subject.Claim),
		semconv.K8SPersistentvolumeName(subject.PV),
		semconv.K8SStorageclassName(subject.Class),
		outcomeKey.String(outcome.Done.String()),
	} {
		if attr.Value.AsString() != "" {
			// Cut also repairs invalid UTF-8, which would prevent the export of the whole batch.
			attr.Value = attribute.StringValue(text.Cut(attr.Value.AsString(), maxErrorBytes))
			attributes = append(attributes, attr)
		}
	}
	if subject.Claim != "" {
		attributes = append(attributes, semconv.K8SPersistentvolumeclaimUID(subject.UID))
	}
	return startSpan(context.WithValue(ctx, uidKey{}, subject.UID), t.tracer, name,
		oteltrace.WithNewRoot(), oteltrace.WithAttributes(attributes...))
}
