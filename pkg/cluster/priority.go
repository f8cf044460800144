package cluster

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/readbatch"
)

const (
	// slowRenewal is the time after which a renewal is taken to wait in a queue of the API server.
	slowRenewal = 2 * time.Second
	// fewOthers is the number of other requests that cannot be why a renewal is slow. If all renewals are slow, a pause
	// for each would leave little time for claims.
	fewOthers = 8
	// maxRenewalPause lasts, with the default flags, until the attempt after a slow renewal has had two seconds. If that
	// fails too, other requests were not the cause.
	maxRenewalPause = 6 * time.Second
)

// renewalPriority pauses all other requests while the renewal of the leader lease is refused with 429, or is
// slow beside many of them.
//
// To API Priority and Fairness the requests of a service account are one flow. Where that has few seats, the workers
// would keep them all occupied during a burst, and the process would lose its lease to its own requests.
type renewalPriority struct {
	mu sync.Mutex
	// resumed is closed at the end of the pause. It stays until a renewal is answered, so that there is one pause only.
	resumed <-chan struct{}
	resume  context.CancelFunc

	others atomic.Int32 // requests that wait for their response
}

// renew sends a request of leader election.
func (p *renewalPriority) renew(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPut {
		return next.RoundTrip(r)
	}
	paused := make(chan struct{})
	slow := time.AfterFunc(slowRenewal, func() {
		defer close(paused)
		if p.others.Load() > fewOthers {
			p.pause()
		}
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
	p.others.Add(1)
	defer p.others.Add(-1)
	return next.RoundTrip(r)
}

func (p *renewalPriority) pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.resumed == nil {
		pause, cancel := context.WithTimeout(context.Background(), maxRenewalPause) //nolint:forbidigo // the pause outlasts the request that starts it
		p.resumed = pause.Done()
		p.resume = cancel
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

const (
	// burstRequests is the number of concurrent writes for claims from which events wait.
	burstRequests = 4
	// claimsHeadStart is how long a burst has the API server to itself. It is enough for some hundred claims.
	claimsHeadStart = 2 * time.Second
	// maxEventYield is the wait of each event after that. The writers then send about as many as the default rate limit
	// allows.
	maxEventYield = 300 * time.Millisecond
	// While more than fewOthers writes for claims run and they are slow, an event would take the seat of one of them for
	// long. It then waits for the time of yieldedWrites, at most maxSlowEventYield.
	yieldedWrites     = 5
	maxSlowEventYield = 10 * time.Second
)

// claimPriority shortens the wait of the claims in a burst. Their responses are not batched, and events are delayed:
// those are half of the writes for a new volume, and the API server would work on them while claims wait.
type claimPriority struct {
	batcher *readbatch.Batcher

	mu       sync.Mutex
	inFlight int
	took     time.Duration // the last write
	began    time.Time     // of the burst
	calm     chan struct{} // closed at the end of the burst; nil outside of one
}

// send sends a request of the clients Core and Operations. A claim waits for their creates and updates, of its Lease
// and PersistentVolume. Deletions get, patch and delete.
func (p *claimPriority) send(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPost && r.Method != http.MethodPut {
		return next.RoundTrip(r)
	}
	resume := p.batcher.Suspend()
	defer resume()
	p.begin()
	defer p.end(time.Now())
	return next.RoundTrip(r)
}

func (p *claimPriority) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.inFlight++; p.calm == nil && p.inFlight >= burstRequests {
		p.began = time.Now()
		p.calm = make(chan struct{})
	}
}

func (p *claimPriority) end(sent time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.took = time.Since(sent)
	if p.inFlight--; p.calm != nil && p.inFlight == 0 {
		close(p.calm)
		p.calm = nil
	}
}

// yield sends an event.
func (p *claimPriority) yield(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	p.mu.Lock()
	calm := p.calm
	wait := max(claimsHeadStart-time.Since(p.began), maxEventYield)
	if p.inFlight > fewOthers {
		wait = max(wait, min(yieldedWrites*p.took, maxSlowEventYield))
	}
	p.mu.Unlock()
	if calm != nil {
		select {
		case <-calm:
		case <-time.After(wait):
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		}
	}
	return next.RoundTrip(r)
}
