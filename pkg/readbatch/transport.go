package readbatch

import (
	"io"
	"net/http"
	"time"
)

// Wrap returns a transport that tells b which requests are in flight, so that b can shorten its
// pauses between reads for them. A request is in flight until its response body is closed, but a
// watch only until it is established.
func (b *Batcher) Wrap(next http.RoundTripper) http.RoundTripper { return &transport{b, next} }

type transport struct {
	batcher *Batcher
	next    http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	end := t.batcher.beginRequest()
	response, err := t.next.RoundTrip(r)
	if err != nil {
		end()
		return nil, err
	}

	wrapped := &body{Reader: response.Body, closer: response.Body, end: end}
	if r.Method == http.MethodGet && r.URL.Query().Get("watch") == "true" {
		end()
		// Requests shorten the pauses of the connection, so a watch that shares the connection with
		// them needs its own pauses. That works only with HTTP/2. With HTTP/1, a short read of the
		// body doesn't mean that no more data has arrived.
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
	closer io.Closer
	end    func()
}

// Close closes the body and ends the request.
func (b *body) Close() error {
	b.end()
	return b.closer.Close()
}
