package cluster

import (
	"net/http"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// This file follows the API server's clock. A delete delay, which postpones DeleteVolume
// after a PV is released, counts from a timestamp that the API server wrote. With the local clock,
// the sidecar would delete volumes early on a node whose clock is ahead, and the kubectl plugin would
// misjudge Leases and deadlines on a workstation whose clock is wrong.

// tolerance is the largest difference between the clocks that is ignored. The Date header has only
// whole seconds, and takes time to arrive.
const tolerance = 5 * time.Second

// ServerClock follows the Date header of responses. Until it has seen one, it trusts the local clock. It
// is safe for concurrent use.
type ServerClock struct{ latest atomic.Pointer[reading] }

// reading is a Date header with the local time of its arrival.
type reading struct {
	date     time.Time
	received time.Time
}

// Observe sets the clock from a response that has just arrived.
func (c *ServerClock) Observe(response *http.Response) {
	// An error or a redirect often comes from a load balancer, which has its own clock.
	if response.StatusCode < http.StatusOK || response.StatusCode >= http.StatusMultipleChoices {
		return
	}
	if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		c.latest.Store(&reading{date: date, received: time.Now()})
	}
}

// Now returns the API server's time, which can be up to a second behind because the header has
// whole seconds. A nil ServerClock returns the local time.
func (c *ServerClock) Now() time.Time {
	return c.At(time.Now())
}

// At converts local, a result of time.Now, to the API server's time. To date a request, call it
// after the response, which may be the first one to set the clock.
func (c *ServerClock) At(local time.Time) time.Time {
	if c == nil || c.latest.Load() == nil {
		return local
	}
	latest := c.latest.Load()
	return latest.date.Add(local.Sub(latest.received))
}

// Skew returns how far now, a result of time.Now, is ahead of the API server's clock. It is never
// negative, because a proxy may have written the Date header, and a proxy must not be able to
// shorten a delete delay.
func (c *ServerClock) Skew(now time.Time) time.Duration {
	latest := c.latest.Load()
	if latest == nil {
		return 0
	}
	// The time since the response is measured with the monotonic clock, so a jump of the local wall
	// clock shows up as skew at once.
	serverNow := latest.date.Add(now.Sub(latest.received))
	if skew := now.Sub(serverNow); skew > tolerance {
		return skew
	}
	return 0
}

// Postponement returns how much to extend a wait that counts from the release of pv, to make up for
// a local clock that is ahead. seen is when this process first saw the release.
func (c *ServerClock) Postponement(pv *corev1.PersistentVolume, seen, now time.Time) time.Duration {
	released := pv.Status.LastPhaseTransitionTime
	if released.IsZero() { // The wait counts from seen, which is a local time already.
		return 0
	}

	// The release can't have happened later than this process saw it. That limits the postponement,
	// so a wrong Date header doesn't keep a volume forever. Both ages are measured from now, because
	// the local clock may have jumped since seen.
	apparentAge := now.Sub(released.Time)
	observedAge := now.Sub(seen)
	return max(0, min(c.Skew(now), apparentAge-observedAge))
}
