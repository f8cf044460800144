package loop

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/jitter"
)

// rateLimiter is a workqueue.TypedRateLimiter. Those of client-go have no jitter, and cannot share their state: the
// delay of a key must keep growing when Requeue and RequeueBusy alternate.
type rateLimiter[K comparable] struct {
	retries *retries[K]
	growth  growth
}

func (r rateLimiter[K]) When(key K) time.Duration { return r.retries.backOff(key, r.growth) }
func (r rateLimiter[K]) Forget(key K)             { r.retries.forget(key) }
func (r rateLimiter[K]) NumRequeues(key K) int    { return r.retries.requeues(key) }

// growth is how the delays of a key grow.
type growth struct {
	start, limit time.Duration
	factor       float64
}

// grow returns the mean of the next delay after that of the last one, which is zero at first. Means are multiples of
// start, and may become infinite.
func (g growth) grow(mean float64) float64 { return max(1, mean*g.factor) }

// delay returns a random delay between start and limit. It deviates from the mean by up to half: with less, keys that
// failed together would retry in waves, and none would notice a recovery between two waves.
func (g growth) delay(mean float64) time.Duration {
	longest := backoff.Scale(g.start, g.limit, mean*1.5)
	shortest := backoff.Scale(g.start, g.limit/4*3, mean*0.5)
	shortest = min(max(shortest, g.start), longest)
	return jitter.Around(backoff.Scale(g.start, g.limit, mean), shortest, longest)
}
