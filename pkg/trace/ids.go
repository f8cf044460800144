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

// ids is an sdktrace.IDGenerator that derives the trace ID from the UID in the context.
type ids struct{}

// NewIDs returns the IDs of a span without a parent. Without a UID the trace ID is random.
func (ids) NewIDs(ctx context.Context) (oteltrace.TraceID, oteltrace.SpanID) {
	uid, _ := ctx.Value(uidKey{}).(string)
	id := traceID(uid)
	for !id.IsValid() {
		binary.NativeEndian.PutUint64(id[:8], rand.Uint64()) //nolint:gosec // Security does not depend on this number.
		binary.NativeEndian.PutUint64(id[8:], rand.Uint64()) //nolint:gosec // Security does not depend on this number.
	}
	return id, ids{}.NewSpanID(ctx, id)
}

// NewSpanID returns a random span ID.
func (ids) NewSpanID(context.Context, oteltrace.TraceID) oteltrace.SpanID {
	var id oteltrace.SpanID
	for !id.IsValid() {
		binary.NativeEndian.PutUint64(id[:], rand.Uint64()) //nolint:gosec // Security does not depend on this number.
	}
	return id
}

// uuidSampler makes sdktrace.TraceIDRatioBased work for trace IDs that are UUIDs. That sampler looks at
// the last eight bytes of the ID, whose two highest bits are constant in a UUID. uuidSampler gives it a
// copy of the ID in which those bytes begin with the first six, which are random.
type uuidSampler struct{ sdktrace.Sampler }

// ShouldSample returns the same decision for all spans of a trace.
func (s uuidSampler) ShouldSample(p sdktrace.SamplingParameters) sdktrace.SamplingResult {
	copy(p.TraceID[8:], p.TraceID[:6])
	return s.Sampler.ShouldSample(p)
}
