package process

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

// Limits of the diagnostics server, which has no authentication.
const (
	readTimeout    = 10 * time.Second
	writeTimeout   = 30 * time.Second
	idleTimeout    = 2 * time.Minute
	profileTimeout = 5 * time.Minute // the longest CPU profile or trace
	maxHeaderBytes = 64 << 10
	closeTimeout   = time.Second
)

// maxInFlight is the highest number of concurrent requests for the metrics, and for each profile. It bounds memory: a scrape
// holds all samples until the client has read them, and a profile needs more. Two Prometheus servers with retries need less.
const maxInFlight = 5

// limited serves at most maxInFlight concurrent requests and answers others with 503. A client that does not read the response
// counts until the server's write timeout. The health pages are not limited.
func limited(path string, next http.Handler) http.Handler {
	running := make(chan struct{}, maxInFlight)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
			next.ServeHTTP(w, r)
		default:
			w.Header().Set("Connection", "close")
			answer(w, http.StatusServiceUnavailable, fmt.Sprintf("%s serves %d requests at the same time, try again later\n", path, maxInFlight))
		}
	})
}

// bounded adds profileTimeout to the context of a request. net/http/pprof accepts any duration from the query.
func bounded(next http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), profileTimeout)
		defer cancel()
		next(w, r.WithContext(ctx))
	})
}

func answer(w http.ResponseWriter, status int, body string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(body))
}
