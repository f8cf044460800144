package trace

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"strings"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	oteltrace "go.opentelemetry.io/otel/trace"
)

// traceID turns the UID of a claim into an OpenTelemetry trace ID with the same bytes, so that
// users can find the claim's trace. If uid is not a UUID, the result is the invalid zero ID.
func traceID(uid string) oteltrace.TraceID {
	var id oteltrace.TraceID
	bytes, err := hex.DecodeString(strings.ReplaceAll(uid, "-", ""))
	if err == nil && len(bytes) == len(id) {
		copy(id[:], bytes)
	}
	return id
}

// uidKey is the context key of the UID that determines the trace ID.
type uidKey struct{}

// idGenerator is an sdktrace.IDGenerator that derives the trace ID from the UID in the context.
type idGenerator struct{}

// NewIDs returns the IDs of a span without a parent. Without a UID the trace ID is random.
func (idGenerator) NewIDs(ctx context.Context) (oteltrace.TraceID, oteltrace.SpanID) {
	uid, _ := ctx.Value(uidKey{}).(string)
	id := traceID(uid)
	for !id.IsValid() {
		binary.NativeEndian.PutUint64(id[:8], rand.Uint64()) //nolint:gosec // Security does not depend on this number.
		binary.NativeEndian.PutUint64(id[8:], rand.Uint64()) //nolint:gosec // Security does not depend on this number.
	}
	return id, idGenerator{}.NewSpanID(ctx, id)
}

// NewSpanID returns a random span ID.
func (idGenerator) NewSpanID(context.Context, oteltrace.TraceID) oteltrace.SpanID {
	var id oteltrace.SpanID
	for !id.IsValid() {
		binary.NativeEndian.PutUint64(id[:], rand.Uint64()) //nolint:gosec // Security does not depend on this number.
	}
	return id
}

// uuidSampler makes sdktrace.TraceIDRatioBased work for trace IDs that are UUIDs. The SDK's sampler
// treats the last eight bytes of the ID as a random number, but in a UUID the two highest bits of
// that number are constant. The first six bytes of a UUID are random, so uuidSampler copies them to
// the start of the number.
type uuidSampler struct{ sdktrace.Sampler }

// ShouldSample returns the same decision for all spans of a trace.
func (s uuidSampler) ShouldSample(p sdktrace.SamplingParameters) sdktrace.SamplingResult {
	copy(p.TraceID[8:], p.TraceID[:6]) // p is a copy, so the span keeps its trace ID.
	return s.Sampler.ShouldSample(p)
}
