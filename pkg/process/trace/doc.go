// Package trace exports OpenTelemetry traces as OTLP over gRPC. Each claim has one trace, with a
// span for each attempt and child spans for CSI calls and API requests. Spans have names, times,
// attributes and errors, but no request or response bodies. Callers never wait for the collector
// and never see its errors. A nil Tracer records nothing.
package trace
