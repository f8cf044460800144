package trace

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// Config configures the export of OpenTelemetry traces. Only Endpoint is required.
type Config struct {
	// Endpoint is the address of the collector (--otlp-endpoint).
	Endpoint Endpoint
	// Ratio is the fraction of traces that are sampled, from 0 to 1. See ParseRatio.
	Ratio float64
	// Headers are sent with each request to the collector. See ParseHeaders.
	Headers map[string]string
	// CAFile has the CA certificates that verify the collector. By default, the system's are used.
	CAFile string
	// Version is the version of this program.
	Version string
	// Instance identifies this process.
	Instance string
}

// Endpoint is the address of a collector for OTLP over gRPC.
type Endpoint struct {
	// Target is host:port.
	Target string
	// TLS enables TLS, with verification of the collector's certificate.
	TLS bool
}

// ParseEndpoint parses host:port or http://host:port, both without TLS, or https://host:port.
func ParseEndpoint(text string) (Endpoint, error) {
	target, isURL := strings.CutPrefix(text, "http://")
	if !isURL {
		target, isURL = strings.CutPrefix(text, "https://")
	}
	if isURL {
		target = strings.TrimSuffix(target, "/")
	}

	host, port, err := net.SplitHostPort(target)
	portNumber, portErr := strconv.ParseUint(port, 10, 16)
	if err != nil || host == "" || strings.ContainsAny(host, "/?#@ ") || portErr != nil || portNumber == 0 {
		return Endpoint{}, fmt.Errorf("must be host:port, http://host:port or https://host:port, got %q", text)
	}
	return Endpoint{Target: target, TLS: strings.HasPrefix(text, "https:")}, nil
}

// ParseHeaders parses OTEL_EXPORTER_OTLP_HEADERS (key=value,key=value with URL-encoded values), and
// returns nil if there are no headers. Errors don't quote the values, because they may be secret.
func ParseHeaders(text string) (map[string]string, error) {
	headers := map[string]string{}
	for pair := range strings.SplitSeq(text, ",") {
		if strings.TrimSpace(pair) == "" {
			continue
		}
		key, value, found := strings.Cut(pair, "=")
		key = strings.ToLower(strings.TrimSpace(key))
		// Trim leaves nothing of a key that consists only of the allowed characters.
		if !found || key == "" || strings.Trim(key, "abcdefghijklmnopqrstuvwxyz0123456789-_.") != "" {
			return nil, errors.New("must be key=value,key=value, with nothing but letters, digits, -, _ and . in keys")
		}
		value, err := url.PathUnescape(strings.TrimSpace(value))
		if err != nil {
			return nil, fmt.Errorf("has a value for %q that is not URL-encoded", key)
		}
		headers[key] = value
	}
	if len(headers) == 0 {
		return nil, nil //nolint:nilnil // There are no headers.
	}
	return headers, nil
}

// ParseRatio returns the fraction of traces to sample, from 0 to 1. name is the value of
// OTEL_TRACES_SAMPLER, and argument is that of OTEL_TRACES_SAMPLER_ARG. An empty name samples all
// traces. The prefix parentbased_ has no effect, because the traces have no remote parents.
func ParseRatio(name, argument string) (float64, error) {
	switch strings.TrimPrefix(strings.ToLower(strings.TrimSpace(name)), "parentbased_") {
	case "", "always_on":
		return 1, nil
	case "always_off":
		return 0, nil
	case "traceidratio":
		if argument == "" {
			return 1, nil
		}
		ratio, err := strconv.ParseFloat(strings.TrimSpace(argument), 64)
		if err != nil || !(ratio >= 0 && ratio <= 1) { // The negated form also rejects NaN.
			return 0, fmt.Errorf("OTEL_TRACES_SAMPLER_ARG must be a number from 0 to 1, got %q", argument)
		}
		return ratio, nil
	}
	return 0, fmt.Errorf(
		"OTEL_TRACES_SAMPLER must be always_on, always_off or traceidratio, alone or after parentbased_, got %q", name)
}
