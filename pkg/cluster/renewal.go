package cluster

import (
	"context"
	"net/http"
	"sync"
	"time"
)

const (
	// slowRenewal is the time after which a renewal is taken to wait in a queue of the API server.
	slowRenewal = 2 * time.Second
	// maxRenewalPause lasts, with the default flags, until the attempt after a slow renewal has had two seconds. If that
	// fails too, other requests were not the cause.
	maxRenewalPause = 6 * time.Second
)

// renewalPriority pauses all other requests while the renewal of the leader lease is refused with 429 or slow.
//
// To API Priority and Fairness the requests of a service account are one flow. Where that has few seats, the workers
// would keep them all occupied during a burst, and the process would lose its lease to its own requests.
type renewalPriority struct {
	mu sync.Mutex
	// resumed is closed at the end of the pause. It stays until a renewal is answered, so that there is one pause only.
	resumed <-chan struct{}
	resume  context.CancelFunc
}

// renew sends a request of leader election.
func (p *renewalPriority) renew(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPut {
		return next.RoundTrip(r)
	}
	paused := make(chan struct{})
	slow := time.AfterFunc(slowRenewal, func() {
		defer close(paused)
		p.pause()
	})
	response, err := next.RoundTrip(r)
	if !slow.Stop() {
		<-paused
	}
	switch {
	case err != nil:
	case response.StatusCode == http.StatusTooManyRequests:
		p.pause()
		// After many refusals the API server asks for up to 32 s, and client-go would sleep through the whole attempt.
		response.Header.Set("Retry-After", "1")
	default:
		p.reset()
	}
	return response, err
}

// yield sends any other request.
func (p *renewalPriority) yield(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	p.mu.Lock()
	resumed := p.resumed
	p.mu.Unlock()
	if resumed != nil {
		select {
		case <-resumed:
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		}
	}
	return next.RoundTrip(r)
}

func (p *renewalPriority) pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.resumed == nil {
		pause, cancel := context.WithTimeout(context.Background(), maxRenewalPause) //nolint:forbidigo // the pause outlasts the request that starts it
		p.resumed, p.resume = pause.Done(), cancel
	}
}

func (p *renewalPriority) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.resumed != nil {
		p.resume()
		p.resumed = nil
	}
}
