package readbatch

import (
	"io"
	"net/http"
	"time"
)

// Wrap returns a transport that tells b which requests are in flight, so that b can shorten its
// pauses while a response is expected. An ordinary request is in flight until its response body is
// closed. A watch is in flight only until it is established.
func (b *Batcher) Wrap(next http.RoundTripper) http.RoundTripper { return &transport{b, next} }

type transport struct {
	batcher *Batcher
	next    http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	endRequest := t.batcher.beginRequest()
	response, err := t.next.RoundTrip(r)
	if err != nil {
		endRequest()
		return nil, err
	}

	wrapped := &body{Reader: response.Body, closer: response.Body, endRequest: endRequest}
	if r.Method == http.MethodGet && r.URL.Query().Get("watch") == "true" {
		endRequest()

		// Other requests shorten the pauses of the connection, so a watch that shares the connection
		// needs its own pauses. Those pauses work only with HTTP/2. With HTTP/1, a short read of the
		// body doesn't mean that all available data has been read.
		if response.ProtoMajor == 2 {
			wrapped.Reader = t.batcher.inBatches(response.Body, largeWatchBatch, func() { <-time.After(maxPause) })
		}
	}
	response.Body = wrapped
	return response, nil
}

// WrappedRoundTripper implements net.RoundTripperWrapper of apimachinery.
func (t *transport) WrappedRoundTripper() http.RoundTripper { return t.next }

// body is a response body that ends its request when it is closed.
type body struct {
	io.Reader
	closer     io.Closer
	endRequest func()
}

// Close closes the body and ends the request.
func (b *body) Close() error {
	b.endRequest()
	return b.closer.Close()
}
