package loop

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
)

// rateLimiter is a workqueue.TypedRateLimiter with exponential backoff. It replaces client-go's
// rate limiters, which have no jitter and can't share their state. The limiters of Requeue and
// RequeueBusy must share it, so that the delay of a key keeps growing when the two alternate.
type rateLimiter[K comparable] struct {
	retries *retries[K]
	growth  growth
}

func (r rateLimiter[K]) When(key K) time.Duration { return r.retries.backOff(key, r.growth) }
func (r rateLimiter[K]) Forget(key K)             { r.retries.forget(key) }
func (r rateLimiter[K]) NumRequeues(key K) int    { return r.retries.requeues(key) }

// growth describes how the delay of a failing key grows.
type growth struct {
	// start is the shortest delay.
	start time.Duration
	// limit is the longest delay.
	limit time.Duration
	// factor multiplies the mean delay after each failure.
	factor float64
}

// grow takes the mean of the last delay, which is zero at first, and returns the mean of the next.
// A mean is expressed as a multiple of start, and may become infinite.
func (g growth) grow(mean float64) float64 { return max(1, mean*g.factor) }

// delay returns a random delay between start and limit that deviates from the mean by up to half.
// With less jitter, keys that failed together would retry in waves, and no key would notice a
// recovery between two waves.
func (g growth) delay(mean float64) time.Duration {
	longest := backoff.Scale(g.start, g.limit, mean*1.5)
	// The lower bound stops growing at three quarters of limit, so that long delays keep some jitter.
	shortest := backoff.Scale(g.start, g.limit/4*3, mean*0.5)
	shortest = min(max(shortest, g.start), longest)
	return JitterAround(backoff.Scale(g.start, g.limit, mean), shortest, longest)
}
