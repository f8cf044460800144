package trace

import (
	"context"
	"net/http"
	"strings"

	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	oteltrace "go.opentelemetry.io/otel/trace"
	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Intercept is a gRPC client interceptor that traces CSI calls. If ctx has a span, Intercept starts a
// child span for the call, and sends the child's ID to the driver in the "traceparent" metadata.
// Intercept must be the outermost interceptor, so that it records the error that the caller gets.
func (*Tracer) Intercept(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	parent := currentSpan(ctx)
	if parent == nil {
		return invoker(ctx, method, req, reply, cc, opts...)
	}

	method = strings.TrimPrefix(method, "/")
	ctx, span := startSpan(ctx, parent.tracer, method, oteltrace.WithSpanKind(oteltrace.SpanKindClient),
		oteltrace.WithAttributes(semconv.RPCSystemNameGRPC, semconv.RPCMethod(method)))
	defer span.End()

	err := invoker(withTraceParent(ctx), "/"+method, req, reply, cc, opts...)
	result := status.Convert(err)
	//nolint:gosec // gRPC codes are at most 16.
	span.SetAttributes(semconv.RPCResponseStatusCode(code.Code(result.Code()).String()))
	if err != nil {
		span.setError(result.Message())
	}
	return err
}

// withTraceParent adds the current span to the outgoing metadata.
func withTraceParent(ctx context.Context) context.Context {
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, carrier)
	var pairs []string
	for key, value := range carrier {
		pairs = append(pairs, key, value)
	}
	return metadata.AppendToOutgoingContext(ctx, pairs...)
}

// Transport wraps the transport of an API server client. If the context of a request has a span, it
// starts a child span for the request, with its method, path and response status.
func (*Tracer) Transport(next http.RoundTripper) http.RoundTripper { return transport{next} }

type transport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t transport) RoundTrip(req *http.Request) (*http.Response, error) {
	parent := currentSpan(req.Context())
	if parent == nil {
		return t.next.RoundTrip(req)
	}
	_, span := startSpan(req.Context(), parent.tracer, req.Method+" "+resource(req.URL.Path),
		oteltrace.WithSpanKind(oteltrace.SpanKindClient),
		oteltrace.WithAttributes(semconv.HTTPRequestMethodKey.String(req.Method), semconv.URLPath(req.URL.Path)))
	defer span.End()

	response, err := t.next.RoundTrip(req)
	if err != nil {
		span.setError(err.Error())
		return response, err
	}
	span.SetAttributes(semconv.HTTPResponseStatusCode(response.StatusCode))
	if response.StatusCode >= http.StatusBadRequest {
		span.setError(response.Status)
	}
	return response, nil
}

// WrappedRoundTripper implements net.RoundTripperWrapper of apimachinery.
func (t transport) WrappedRoundTripper() http.RoundTripper { return t.next }

// resource returns the resource that a path of the API server names, such as "persistentvolumes" or
// "pods/status". If the path names none, it returns the path itself. Typical paths are:
//
//	/api/v1/namespaces/NS/RESOURCE/NAME
//	/apis/GROUP/VERSION/RESOURCE/NAME
func resource(path string) string {
	segments := strings.Split(strings.Trim(path, "/"), "/")
	switch {
	case segments[0] == "api" && len(segments) > 2:
		segments = segments[2:] // Drop api/VERSION.
	case segments[0] == "apis" && len(segments) > 3:
		segments = segments[3:] // Drop apis/GROUP/VERSION.
	default:
		return path
	}

	if segments[0] == "namespaces" && len(segments) > 2 {
		segments = segments[2:] // Drop namespaces/NS, unless the namespace itself is the object.
	}
	if len(segments) > 2 {
		return segments[0] + "/" + segments[2] // The rest is RESOURCE/NAME/SUBRESOURCE.
	}
	return segments[0]
}
