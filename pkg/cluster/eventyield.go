package cluster

import (
	"context"
	"net/http"
	"sync"
	"time"
)

const (
	// burstRequests is the number of concurrent requests for claims and volumes from which events wait.
	burstRequests = 4
	// maxEventYield limits the wait of one event. So the writers still send about as many as the default rate limit allows.
	maxEventYield = 300 * time.Millisecond
)

// claimPriority delays events during a burst. They are half of the writes for a new volume, and the API server would
// work on them while claims wait.
type claimPriority struct {
	mu       sync.Mutex
	inFlight int
	calm     chan struct{} // closed at the end of the burst; nil outside of one
}

// count sends a request that a claim or volume waits for.
func (p *claimPriority) count(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	p.add(1)
	defer p.add(-1)
	return next.RoundTrip(r)
}

func (p *claimPriority) add(delta int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight += delta
	switch {
	case p.calm == nil && p.inFlight >= burstRequests:
		p.calm = make(chan struct{})
	case p.calm != nil && p.inFlight == 0:
		close(p.calm)
		p.calm = nil
	}
}

// yield sends an event.
func (p *claimPriority) yield(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	p.mu.Lock()
	calm := p.calm
	p.mu.Unlock()
	if calm != nil {
		select {
		case <-calm:
		case <-time.After(maxEventYield):
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		}
	}
	return next.RoundTrip(r)
}
