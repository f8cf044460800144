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

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

// flushTimeout is how long Run waits for the collector after its context has ended.
const flushTimeout = 2 * time.Second

// Tracer starts spans and exports them. A nil Tracer does nothing. It may be used concurrently.
type Tracer struct {
	exporter *exporter
	provider *sdktrace.TracerProvider
	tracer   oteltrace.Tracer
}

// New returns a tracer. It does not connect to the collector. The SDK also reads environment variables with the prefix
// OTEL_.
func New(ctx context.Context, cfg Config) (*Tracer, error) {
	attributes := []attribute.KeyValue{semconv.ServiceName("csi-provisioner"), semconv.ServiceVersion(cfg.Version)}
	if cfg.Instance != "" {
		attributes = append(attributes, semconv.ServiceInstanceID(cfg.Instance))
	}
	service, err := sdkresource.New(ctx, sdkresource.WithAttributes(attributes...), sdkresource.WithFromEnv())
	if err != nil {
		return nil, fmt.Errorf("traces: read OTEL_RESOURCE_ATTRIBUTES: %w", err)
	}
	e, err := newExporter(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("traces: %w", err)
	}
	logger := klog.FromContext(ctx)
	logger.Info("Exporting traces", "collector", cfg.Endpoint.Target, "tls", cfg.Endpoint.TLS, "ratio", cfg.Ratio)
	provider := sdktrace.NewTracerProvider(
		sdktrace.WithResource(service),
		sdktrace.WithIDGenerator(ids{}),
		sdktrace.WithSampler(uuidSampler{sdktrace.TraceIDRatioBased(cfg.Ratio)}),
		sdktrace.WithBatcher(e, usableBatches(logger)),
	)
	return &Tracer{
		exporter: e, provider: provider, tracer: provider.Tracer("github.com/csi-sidecars/external-provisioner"),
	}, nil
}

// maxQueueSize bounds OTEL_BSP_MAX_QUEUE_SIZE, because the whole queue is allocated at the start.
const maxQueueSize = 1 << 20

// usableBatches restores the defaults if OTEL_BSP_* has values with which the SDK would panic or spin.
func usableBatches(logger klog.Logger) sdktrace.BatchSpanProcessorOption {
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

// Run waits for the end of ctx and then exports the remaining spans, for at most two seconds. Spans that end later are
// lost.
func (t *Tracer) Run(ctx context.Context) error {
	<-ctx.Done()
	flushing, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()
	if err := t.provider.Shutdown(flushing); err != nil {
		_ = t.exporter.conn.Close() // ends a running export
		<-t.exporter.ended
		klog.FromContext(ctx).Info("The last spans were dropped", "lost", t.exporter.lost, "err", err)
	}
	return nil
}

// Subject describes the volume of a span. Empty fields are left out of its attributes.
type Subject struct {
	// UID is that of the claim, or of a PersistentVolume without a claim. It determines the trace; see traceID.
	UID string
	// Namespace and Claim identify the claim; PV and Class are the names of its PersistentVolume and StorageClass.
	Namespace, Claim, PV, Class string
	// Driver is the name of the CSI driver.
	Driver string
}

// Start starts the span of an attempt in the trace of its subject, without a parent. Its outcome is Done unless Fail or
// RecordRequeue change that. The caller must call End.
func (t *Tracer) Start(ctx context.Context, name string, s Subject) (context.Context, *Span) {
	if t == nil {
		return ctx, nil
	}
	attributes := make([]attribute.KeyValue, 0, 7)
	for _, one := range []attribute.KeyValue{
		driverKey.String(s.Driver), semconv.K8SNamespaceName(s.Namespace), semconv.K8SPersistentvolumeclaimName(s.Claim),
		semconv.K8SPersistentvolumeName(s.PV), semconv.K8SStorageclassName(s.Class),
		outcomeKey.String(outcome.Done.String()),
	} {
		if one.Value.AsString() != "" {
			// A value that is not valid UTF-8 would prevent the export of the whole batch.
			one.Value = attribute.StringValue(text.Cut(one.Value.AsString(), maxErrorBytes))
			attributes = append(attributes, one)
		}
	}
	if s.Claim != "" {
		attributes = append(attributes, semconv.K8SPersistentvolumeclaimUID(s.UID))
	}
	return start(context.WithValue(ctx, uidKey{}, s.UID), t.tracer, name, oteltrace.WithNewRoot(),
		oteltrace.WithAttributes(attributes...))
}
