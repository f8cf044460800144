package cluster

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/readbatch"
)

const (
	// slowRenewal is how long a renewal of the leader's Lease may take before it is assumed to be
	// queued in the API server.
	slowRenewal = 2 * time.Second
	// fewRequests is a number of concurrent requests that is too small to slow down a renewal, so a
	// slow renewal doesn't pause them. If all renewals were slow for another reason, a pause for
	// each would leave little time to provision claims.
	fewRequests = 8
	// maxRenewalPause limits how long other requests wait. With the default flags, the attempt after a
	// slow renewal gets two seconds. If that attempt fails too, the other requests were not the cause.
	maxRenewalPause = 6 * time.Second
)

// renewalPriority is HTTP middleware that pauses all other requests to the API server when a renewal
// of the leader's Lease is refused with 429, or is slow while many other requests are running.
//
// API Priority and Fairness treats all requests of a service account as one flow. If that flow may
// run only a few requests at once, the workers would crowd out the renewal during a burst, and the
// process would lose its Lease.
type renewalPriority struct {
	mu sync.Mutex
	// resumed is closed at the end of the pause. It stays set until a renewal gets a response other
	// than 429, so that there is only one pause.
	resumed <-chan struct{}
	resume  context.CancelFunc

	// otherRequests counts the other requests that are waiting for their response.
	otherRequests atomic.Int32
}

// renew sends a request of leader election. Requests other than updates have no effect on a pause.
func (p *renewalPriority) renew(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPut {
		return next.RoundTrip(r)
	}

	timerFinished := make(chan struct{})
	slowTimer := time.AfterFunc(slowRenewal, func() {
		defer close(timerFinished)
		if p.otherRequests.Load() > fewRequests {
			p.pause()
		}
	})
	response, err := next.RoundTrip(r)
	if !slowTimer.Stop() {
		<-timerFinished // The timer has fired. Its pause must not begin after the reset below.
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

// yield sends a request that isn't part of leader election. During a pause, it first waits.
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

	p.otherRequests.Add(1)
	defer p.otherRequests.Add(-1)
	return next.RoundTrip(r)
}

func (p *renewalPriority) pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.resumed == nil {
		//nolint:forbidigo // The pause outlasts the request that starts it.
		pauseCtx, cancel := context.WithTimeout(context.Background(), maxRenewalPause)
		p.resumed = pauseCtx.Done()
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
	// claimsHeadStart is how long events wait at the start of a burst. That is enough time to
	// provision a few hundred claims.
	claimsHeadStart = 2 * time.Second
	// maxEventYield is how long each event waits later in the burst. Events are then sent at about
	// the default rate limit.
	maxEventYield = 300 * time.Millisecond
	// yieldedWrites extends that wait to the duration of this many writes, while more than fewRequests
	// writes are running. On a slow API server, an event would hold up a write for a long time.
	yieldedWrites = 5
	// maxSlowEventYield limits the extended wait.
	maxSlowEventYield = 10 * time.Second
)

// claimPriority is HTTP middleware that speeds up a burst of new claims. It suspends the batching of
// responses (see package readbatch), and delays Kubernetes events. Events are half of the writes for
// a new volume, so they would keep the API server busy during the burst.
type claimPriority struct {
	batcher *readbatch.Batcher

	mu sync.Mutex
	// inFlight counts the running creates and updates.
	inFlight          int
	lastWriteDuration time.Duration
	burstStart        time.Time
	// burstEnded is closed at the end of the burst. It is nil between bursts.
	burstEnded chan struct{}
}

// send sends a request of the Core or Operations client. Only creates and updates get priority,
// because a new claim waits until its Lease and its PersistentVolume are written. Deleting a volume
// normally uses get, patch and delete.
func (p *claimPriority) send(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPost && r.Method != http.MethodPut {
		return next.RoundTrip(r)
	}

	resume := p.batcher.Suspend()
	defer resume()
	p.beginWrite()
	defer p.endWrite(time.Now())
	return next.RoundTrip(r)
}

func (p *claimPriority) beginWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.inFlight++; p.burstEnded == nil && p.inFlight >= burstRequests {
		p.burstStart = time.Now()
		p.burstEnded = make(chan struct{})
	}
}

func (p *claimPriority) endWrite(sent time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastWriteDuration = time.Since(sent)
	if p.inFlight--; p.burstEnded != nil && p.inFlight == 0 {
		close(p.burstEnded)
		p.burstEnded = nil
	}
}

// yield sends an event. During a burst, it first waits a limited time for the burst to end.
func (p *claimPriority) yield(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	p.mu.Lock()
	burstEnded := p.burstEnded
	wait := max(claimsHeadStart-time.Since(p.burstStart), maxEventYield)
	if p.inFlight > fewRequests {
		wait = max(wait, min(yieldedWrites*p.lastWriteDuration, maxSlowEventYield))
	}
	p.mu.Unlock()

	if burstEnded != nil {
		select {
		case <-burstEnded:
		case <-time.After(wait):
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		}
	}
	return next.RoundTrip(r)
}
