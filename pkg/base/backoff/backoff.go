package backoff

import (
	"math"
	"time"
)

// Delay returns start doubled n times, but at most limit. It does not overflow, however large n is.
func Delay(start, limit time.Duration, n int) time.Duration {
	return Scale(start, limit, math.Ldexp(1, min(n, 64)))
}

// Scale returns start times multiple, but at most limit. multiple may be infinite.
func Scale(start, limit time.Duration, multiple float64) time.Duration {
	if scaled := multiple * float64(start); scaled < float64(limit) {
		return time.Duration(scaled)
	}
	return limit
}

// maxPause limits the result of Pause, because the cause may be fixed in the storage system, where
// the sidecar cannot see it. external-provisioner pauses for the same time.
const maxPause = 5 * time.Minute

// Pause returns how long to wait after the driver has rejected a request as infeasible, which means
// that repeating it unchanged is unlikely to help. retryMax is the longest delay of other retries.
func Pause(retryMax time.Duration) time.Duration { return min(retryMax, maxPause) }

// These are the defaults of --retry-interval-start and --retry-interval-max.
const (
	DefaultStart = time.Second
	DefaultMax   = 5 * time.Minute
)
