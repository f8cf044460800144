package readbatch

import (
	"sync"
	"time"
)

const (
	// maxPause is the longest pause between two reads.
	maxPause = 50 * time.Millisecond
	// latencyWeight is about the number of recent requests in the average latency.
	latencyWeight = 8
)

// Batcher sets the pauses of the connections of one HTTP transport. The transport must use both Dial and Wrap. Safe for concurrent use.
type Batcher struct {
	mu       sync.Mutex
	burst    burst
	urgent   int           // calls of Suspend that have not resumed
	resumed  time.Time     // when the last one did
	inFlight int           // requests that wait for their response
	waiting  chan struct{} // closed while inFlight is above zero
	latency  time.Duration // moving average of requests
}

// New returns a Batcher.
func New() *Batcher { return &Batcher{waiting: make(chan struct{})} }

// Observe must be called for each watch event, with the UID of its object.
func (b *Batcher) Observe(uid string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.burst.observe(uid, time.Now())
}

// Suspend stops the pauses until shortly after resume is called, which must happen once. It is for requests that a user
// waits for. Watches do not pause either, because the cause of the next such request may be on its way.
func (b *Batcher) Suspend() (resume func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.urgent++
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.urgent--
		b.resumed = time.Now()
	}
}

func (b *Batcher) batching() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	return b.burst.active(now) && b.urgent == 0 && now.Sub(b.resumed) >= maxPause
}

// beginRequest counts a request as in flight until end is called. Further calls of end do nothing.
func (b *Batcher) beginRequest() (end func()) {
	start := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.inFlight++; b.inFlight == 1 {
		close(b.waiting)
	}
	return sync.OnceFunc(func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.latency += (min(time.Since(start), 2*maxPause) - b.latency) / latencyWeight
		if b.inFlight--; b.inFlight == 0 {
			b.waiting = make(chan struct{})
		}
	})
}

// pause blocks for maxPause. If a request is in flight or begins, it blocks for less than the average latency. So a caller that
// sends one request after the other is hardly slowed down, however fast the API server is.
func (b *Batcher) pause() {
	start := time.Now()
	b.mu.Lock()
	waiting := b.waiting
	short := min(b.latency*3/4, maxPause)
	b.mu.Unlock()
	timer := time.NewTimer(maxPause)
	select {
	case <-timer.C:
	case <-waiting:
		timer.Reset(short - time.Since(start))
		<-timer.C
	}
}
