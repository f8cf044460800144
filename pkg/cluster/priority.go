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
	// slowRenewal is when a renewal of the leader's Lease is assumed to be queued in the API server.
	slowRenewal = 2 * time.Second
	// Up to fewOthers concurrent requests can't be why a renewal is slow. If all renewals were slow
	// anyway, a pause for each would leave little time for claims.
	fewOthers = 8
	// maxRenewalPause limits how long other requests wait. With the default flags, the attempt
	// after a slow renewal gets two seconds. If that fails too, other requests were not the cause.
	maxRenewalPause = 6 * time.Second
)

// renewalPriority is HTTP middleware that pauses all other requests to the API server while the
// renewal of the leader's Lease is refused with 429, or is slow while many of them are running.
//
// API Priority and Fairness treats the requests of a service account as one flow. If that has few
// seats, the workers would occupy all of them during a burst, and the process would lose its Lease.
type renewalPriority struct {
	mu sync.Mutex
	// resumed is closed at the end of the pause. It stays set until a renewal gets a response other
	// than 429, so that there is only one pause.
	resumed <-chan struct{}
	resume  context.CancelFunc

	// others counts the other requests that are waiting for their response.
	others atomic.Int32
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
	case err != nil: // Without a response, nothing shows that the congestion is over.
	case response.StatusCode == http.StatusTooManyRequests:
		p.pause()
		// After many refusals, the API server asks for a wait of up to 32 seconds, and client-go would
		// sleep through the whole attempt to renew.
		response.Header.Set("Retry-After", "1")
	default:
		p.reset()
	}
	return response, err
}

// yield sends any other request, after waiting for the end of a pause.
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
		//nolint:forbidigo // The pause outlasts the request that starts it.
		pause, cancel := context.WithTimeout(context.Background(), maxRenewalPause)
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
	// burstRequests is how many concurrent writes for claims start a burst, during which events wait.
	burstRequests = 4
	// claimsHeadStart is how long events wait at the start of a burst. It covers a few hundred claims.
	claimsHeadStart = 2 * time.Second
	// maxEventYield is how long each event waits after that. The writers of events then send about as
	// many as the default rate limit allows.
	maxEventYield = 300 * time.Millisecond
	// yieldedWrites makes an event wait for as long as this many writes take, while more than fewOthers
	// are running. If the API server is slow, the event would occupy the seat of one of them for long.
	yieldedWrites = 5
	// maxSlowEventYield limits that wait.
	maxSlowEventYield = 10 * time.Second
)

// claimPriority speeds up a burst of new claims. It suspends the batching of responses, and delays
// events, which are half of the writes for a new volume and would occupy the API server meanwhile.
type claimPriority struct {
	batcher *readbatch.Batcher

	mu       sync.Mutex
	inFlight int
	// took is the duration of the last write.
	took time.Duration
	// began is when the burst began.
	began time.Time
	// calm is closed at the end of the burst. It is nil between bursts.
	calm chan struct{}
}

// send sends a request of the Core or Operations client. Only creates and updates get priority, because a
// claim waits for those of its Lease and PersistentVolume. Deletions use get, patch and delete.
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

// yield sends an event. During a burst, it first waits a limited time for the burst to end.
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
