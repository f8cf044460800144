package loop

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/jitter"
)

// rateLimiter is a workqueue.TypedRateLimiter. Those of client-go have no jitter, and cannot share their state: the
// delay of a key must keep growing when Requeue and RequeueBusy alternate.
type rateLimiter[K comparable] struct {
	retries *retries[K]
	backoff backoff
}

func (r rateLimiter[K]) When(key K) time.Duration { return r.retries.backOff(key, r.backoff) }
func (r rateLimiter[K]) Forget(key K)             { r.retries.forget(key) }
func (r rateLimiter[K]) NumRequeues(key K) int    { return r.retries.requeues(key) }

// backoff is an exponential backoff with jitter.
type backoff struct {
	start, limit time.Duration
	factor       float64
}

// grow returns the mean of the next delay after that of the last one, which is zero at first. Means are multiples of
// start, and may become infinite.
func (b backoff) grow(mean float64) float64 { return max(1, mean*b.factor) }

// delay returns a random delay between start and limit. It deviates from the mean by up to half: with less, keys that
// failed together would retry in waves, and none would notice a recovery between two waves.
func (b backoff) delay(mean float64) time.Duration {
	longest := b.scale(mean*1.5, b.limit)
	shortest := b.scale(mean*0.5, b.limit/4*3)
	shortest = min(max(shortest, b.start), longest)
	return jitter.Around(b.scale(mean, b.limit), shortest, longest)
}

// scale returns a multiple of start, at most limit.
func (b backoff) scale(multiple float64, limit time.Duration) time.Duration {
	if scaled := multiple * float64(b.start); scaled < float64(limit) {
		return time.Duration(scaled)
	}
	return limit
}
