package loop

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/jitter"
)

// backoff is an exponential backoff with jitter. The rate limiters of workqueue do not serve here: they have one
// factor, and the delay of a key must keep growing when Requeue and RequeueBusy alternate.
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
