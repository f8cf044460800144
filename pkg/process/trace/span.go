package trace

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	oteltrace "go.opentelemetry.io/otel/trace"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

// maxErrorBytes limits the length of an error or an attribute in a span. Events have the same limit.
const maxErrorBytes = 1024

// Span is an OpenTelemetry span. Without tracing, callers get a nil Span, on which End and Fail do
// nothing. Only one goroutine at a time may use a Span, but several may use its context.
type Span struct {
	oteltrace.Span

	tracer oteltrace.Tracer
	// discarded means that Fail has decided that the span must not be exported.
	discarded bool
}

// End ends the span and queues it for export. It does not block.
func (s *Span) End(options ...oteltrace.SpanEndOption) {
	if s != nil && !s.discarded { // A span that never ends is never exported.
		s.Span.End(options...)
	}
}

// Within returns ctx with s as its current span. If s is nil, it returns ctx unchanged.
func (s *Span) Within(ctx context.Context) context.Context {
	if s == nil {
		return ctx
	}
	return oteltrace.ContextWithSpan(ctx, s)
}

// Fail records err, and the outcome of the attempt that err implies. If that outcome is NotOurs,
// another process handles the PVC, and the span is not exported. A nil err changes nothing.
func (s *Span) Fail(err error) {
	if s == nil || err == nil {
		return
	}
	result := outcome.Of(err)
	s.discarded = result == outcome.NotOurs
	s.SetAttributes(outcomeKey.String(result.String()))
	s.setError(err.Error())
}

func (s *Span) setError(message string) {
	s.SetStatus(codes.Error, text.Cut(message, maxErrorBytes))
}

// startSpan starts a child of the current span of ctx, or a span without a parent if there is none.
func startSpan(
	ctx context.Context, tracer oteltrace.Tracer, name string, options ...oteltrace.SpanStartOption,
) (context.Context, *Span) {
	ctx, started := tracer.Start(ctx, name, options...)
	span := &Span{Span: started, tracer: tracer}
	return span.Within(ctx), span
}

// currentSpan returns the current span of ctx, or nil if there is none.
func currentSpan(ctx context.Context) *Span {
	span, _ := oteltrace.SpanFromContext(ctx).(*Span)
	return span
}

// Child starts a child of the current span of ctx. If there is none, it returns ctx and nil.
func Child(ctx context.Context, name string) (context.Context, *Span) {
	parent := currentSpan(ctx)
	if parent == nil {
		return ctx, nil
	}
	return startSpan(ctx, parent.tracer, name)
}

// Fail records err on the current span of ctx, if there is one. See Span.Fail.
func Fail(ctx context.Context, err error) { currentSpan(ctx).Fail(err) }

// RecordRequeue records on the current span of ctx that the work is requeued without an error.
func RecordRequeue(ctx context.Context) {
	if s := currentSpan(ctx); s != nil {
		s.SetAttributes(outcomeKey.String(outcome.Unchanged.String()))
	}
}

// These are the attributes for which OpenTelemetry has no semantic convention.
const (
	outcomeKey = attribute.Key("csi.outcome") // Its values are the names of outcome.Outcome.
	driverKey  = attribute.Key("csi.driver")
)
