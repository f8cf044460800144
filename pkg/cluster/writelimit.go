package cluster

import (
	"context"
	"net/http"
	"sync"
)

// maxWrites limits the concurrent writes of one client, and leaves room for reads, watches and events.
// Clients share an HTTP/2 connection, on which the API server accepts 100 concurrent requests. Beyond
// that, the transport opens more connections, and each TLS handshake costs more than the request.
const maxWrites = 64

// writeLimiter limits concurrent writes to maxWrites, and to fewer while API Priority and Fairness
// responds with 429. A 429 halves the limit. The limit grows by one each time that as many writes as
// the limit have been accepted. client-go retries the refused writes. Reads and watches aren't
// limited. It is safe for concurrent use.
type writeLimiter struct {
	next http.RoundTripper
	// tokens has a token for each write that may start.
	tokens chan struct{}

	mu sync.Mutex
	// limit is the current limit, from 1 to maxWrites.
	limit int
	// surplus is how many tokens release must drop, because the limit has been lowered.
	surplus int
	// halvings counts how often the limit has been halved.
	halvings int
	// accepted counts the accepted writes since the limit last changed.
	accepted int
}

// limitWrites wraps a transport with a writeLimiter.
func limitWrites(next http.RoundTripper) http.RoundTripper {
	l := &writeLimiter{next: next, tokens: make(chan struct{}, maxWrites), limit: maxWrites}
	for range maxWrites {
		l.tokens <- struct{}{}
	}
	return l
}

// RoundTrip sends the request. A write first waits for a token, or for the end of the request's context.
func (l *writeLimiter) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		return l.next.RoundTrip(r)
	}
	select {
	case <-l.tokens:
	case <-r.Context().Done():
		return nil, context.Cause(r.Context())
	}

	l.mu.Lock()
	halvingsBefore := l.halvings
	l.mu.Unlock()
	response, err := l.next.RoundTrip(r)

	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.adjust(halvingsBefore, response.StatusCode == http.StatusTooManyRequests)
	}
	l.release()
	return response, err
}

// adjust changes the limit after the response to a write. If the limit has been halved since that
// write was sent, a refusal doesn't halve it again. The caller must hold l.mu.
func (l *writeLimiter) adjust(halvingsBefore int, refused bool) {
	switch {
	case refused && halvingsBefore == l.halvings:
		reduction := l.limit / 2
		l.limit -= reduction
		l.surplus += reduction
		l.accepted = 0
		l.halvings++
	case !refused && l.limit < maxWrites:
		if l.accepted++; l.accepted >= l.limit {
			l.limit++
			l.accepted = 0
			l.release() // This adds the token for the higher limit.
		}
	}
}

// release returns a token, or drops it if there is a surplus. The caller must hold l.mu.
func (l *writeLimiter) release() {
	if l.surplus > 0 {
		l.surplus--
		return
	}
	l.tokens <- struct{}{} // This doesn't block, because there are at most maxWrites tokens.
}

// WrappedRoundTripper implements net.RoundTripperWrapper of apimachinery.
func (l *writeLimiter) WrappedRoundTripper() http.RoundTripper { return l.next }
