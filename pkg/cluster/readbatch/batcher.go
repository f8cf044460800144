package readbatch

import (
	"sync"
	"time"
)

const (
	// maxPause is the longest pause between two reads.
	maxPause = 50 * time.Millisecond
	// latencyWeight is roughly how many recent requests make up the average latency.
	latencyWeight = 8
)

// Batcher decides when the connections of one HTTP transport pause between reads from the API
// server. Pausing during a burst of watch events saves CPU time, because the process wakes up less
// often. The transport must use both Dial and Wrap. A Batcher is safe for concurrent use.
type Batcher struct {
	mu    sync.Mutex
	burst burst
	// suspensions counts the calls of Suspend that haven't been resumed yet.
	suspensions int
	// resumedAt is when the last suspension ended.
	resumedAt time.Time
	// inFlight counts the requests that are waiting for their responses.
	inFlight int
	// hasRequests is closed while inFlight is above zero.
	hasRequests chan struct{}
	// latency is the moving average of the time that a request takes.
	latency time.Duration
}

// New returns a Batcher.
func New() *Batcher { return &Batcher{hasRequests: make(chan struct{})} }

// Observe must be called for each watch event, with the UID of its object.
func (b *Batcher) Observe(uid string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.burst.observe(uid, time.Now())
}

// Suspend stops the pauses until shortly after resume is called. The caller must call resume exactly
// once. Suspend is for requests that a user is waiting for. Watches don't pause either, because the
// watch event that leads to the user's next request may be on its way.
func (b *Batcher) Suspend() (resume func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.suspensions++
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.suspensions--
		b.resumedAt = time.Now()
	}
}

// shouldPause reports whether there is a burst, and no suspension is active or has just ended.
func (b *Batcher) shouldPause() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	return b.burst.active(now) && b.suspensions == 0 && now.Sub(b.resumedAt) >= maxPause
}

// beginRequest counts a request as in flight until end is called. Further calls of end do nothing.
func (b *Batcher) beginRequest() (end func()) {
	start := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.inFlight++; b.inFlight == 1 {
		close(b.hasRequests)
	}

	return sync.OnceFunc(func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.latency += (min(time.Since(start), 2*maxPause) - b.latency) / latencyWeight
		if b.inFlight--; b.inFlight == 0 {
			b.hasRequests = make(chan struct{})
		}
	})
}

// pause blocks for maxPause. If a request is in flight, or begins during the pause, the pause is
// shortened to less than the average latency. A caller that sends one request after another is
// therefore hardly slowed down, however fast the API server is.
func (b *Batcher) pause() {
	start := time.Now()
	b.mu.Lock()
	hasRequests := b.hasRequests
	shortPause := min(b.latency*3/4, maxPause)
	b.mu.Unlock()

	timer := time.NewTimer(maxPause)
	select {
	case <-timer.C:
	case <-hasRequests:
		timer.Reset(shortPause - time.Since(start))
		<-timer.C
	}
}
