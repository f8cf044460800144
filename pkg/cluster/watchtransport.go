package cluster

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
)

// adaptWatches is HTTP middleware for requests to the API server. It turns off the compression of
// watches, and lets client-go resume a watch whose connection was closed.
func adaptWatches(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet || r.URL.Query().Get("watch") != "true" {
		return next.RoundTrip(r)
	}

	// Since Kubernetes 1.37 (WatchListCompression), the API server compresses each event of a watch
	// that began with the initial list, separately for each client. That takes more CPU time on both
	// sides than the event itself.
	r = r.Clone(r.Context())
	r.Header.Set("Accept-Encoding", "identity")

	response, err := next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	response.Body = &resumableBody{ReadCloser: response.Body}
	return response, nil
}

// closedAfterFailedWrite is the error that all streams of an HTTP/2 connection get after a write to
// that connection has failed. The http2 package doesn't export it.
const closedAfterFailedWrite = "http2: client connection force closed"

// resumableBody is the response body of a watch. When the API server closes the connection, either a
// read or a write notices it first, and in a busy process it is often a write. client-go resumes the
// watch after the read's error, but lists again after the write's error. So resumableBody replaces
// the write's error with the read's.
//
// If a connection is dropped because it has been silent, its error isn't replaced. Detecting silence
// takes longer than shortOutage, and after an outage of that length a cache must list again.
//
// A watch that this process has stopped in order to restart it is resumed too.
type resumableBody struct {
	io.ReadCloser
	closed atomic.Bool
}

// Close implements io.Closer.
func (b *resumableBody) Close() error {
	b.closed.Store(true)
	return b.ReadCloser.Close()
}

// Read implements io.Reader.
func (b *resumableBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	switch {
	case err != nil && b.closed.Load():
		return n, io.EOF
	case err != nil && strings.Contains(err.Error(), closedAfterFailedWrite):
		return n, io.ErrUnexpectedEOF
	}
	return n, err
}
