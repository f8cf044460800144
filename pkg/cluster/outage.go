package cluster

import (
	"context"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
)

const (
	// shortOutage is how long the API server may refuse connections before a cache has to list again
	// instead of resuming its watch. During a longer outage, etcd might be restored from a backup, and
	// reuse the cache's resource version for different changes.
	shortOutage = 15 * time.Second
	// firstRetry is the first step of client-go's backoff.
	firstRetry = 800 * time.Millisecond
	// lastTryMargin is how long before the end of shortOutage a cache makes its last try to resume.
	// Jitter extends the margin to up to a second, so that the sidecars of all nodes don't try at once.
	lastTryMargin = 250 * time.Millisecond
)

// resumeAfterOutage retries a watch whose connection was refused with err. If the outage lasts
// longer than shortOutage, it returns an error that makes client-go's reflector list again.
//
// The reflector could retry by itself, but its backoff would grow, and would then delay the new list.
func (c *Cache) resumeAfterOutage(ctx context.Context, options metav1.ListOptions, err error) (watch.Interface, error) {
	tried := time.Now()
	deadline := tried.Add(shortOutage)
	lastTry := deadline.Add(-wait.Jitter(lastTryMargin, 3))
	// The cause isn't wrapped, because the reflector would recognize it and keep trying to resume.
	errTooLong := fmt.Errorf("no watch for more than %s, listing again: %s", shortOutage, err.Error())

	var pauseEnd time.Time
	// An API server that is starting responds with 429 until it has filled its watch cache.
	for pauses := 0; utilnet.IsConnectionRefused(err) || apierrors.IsTooManyRequests(err); {
		// Back off as client-go does, to spare an overloaded API server and to spread out the nodes.
		// If the last try has interrupted a pause, that pause continues instead of a new one
		// starting. The last try therefore doesn't delay the new list.
		if now := time.Now(); !now.Before(pauseEnd) {
			pauseEnd = now.Add(wait.Jitter(backoff.Delay(firstRetry, shortOutage, pauses), 1))
			pauses++
		}
		if tried.Before(lastTry) {
			// Interrupt the pause at lastTry. A pause that went past the deadline would cause a new
			// list even if the outage had ended in time.
			pauseCtx, cancel := context.WithDeadline(ctx, lastTry)
			c.awaitRetry(pauseCtx, err, pauseEnd)
			cancel()
		} else {
			c.awaitRetry(ctx, err, pauseEnd)
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}

		if tried = time.Now(); tried.After(deadline) {
			return nil, errTooLong
		}
		var w watch.Interface
		if w, err = c.tryWatch(ctx, options); err != nil {
			continue
		}
		if time.Now().After(deadline) { // The request itself may have hung.
			w.Stop()
			return nil, errTooLong
		}
		return w, nil
	}

	c.awaitEndOfOutage(ctx, err)
	return nil, err
}

// awaitRetry blocks until a watch that has failed with err should be tried again, or ctx ends. After
// a refused connection, a central sidecar probes the API server until it is back. In all other
// cases, awaitRetry waits until pauseEnd.
func (c *Cache) awaitRetry(ctx context.Context, err error, pauseEnd time.Time) {
	if !c.fromWatchCache && utilnet.IsConnectionRefused(err) {
		c.awaitEndOfOutage(ctx, err)
		return
	}

	c.watchFailed(ctx, nil, err)
	select {
	case <-ctx.Done():
	case <-time.After(time.Until(pauseEnd)):
	}
}

// awaitEndOfOutage blocks until the API server is back, if err shows that it is unavailable.
func (c *Cache) awaitEndOfOutage(ctx context.Context, err error) {
	// fromWatchCache means that every node runs this cache. That cache relies on client-go's backoff
	// instead, or all nodes would come back at the same moment.
	if !c.fromWatchCache {
		AwaitServer(ctx, err, c.list, func(err error) { c.watchFailed(ctx, nil, err) })
	}
}

// awaitAfterList is like awaitEndOfOutage, for the error of a list. If no work can be done without
// the cache, a missing permission counts as an outage too.
func (c *Cache) awaitAfterList(ctx context.Context, err error) {
	if c.required && !c.fromWatchCache {
		AwaitAccess(ctx, err, c.list, func(err error) { c.watchFailed(ctx, nil, err) })
		return
	}
	if apierrors.IsForbidden(err) && c.wasNeverGranted() {
		select {
		case <-ctx.Done():
		case <-time.After(ungrantedInterval):
		}
		return
	}
	c.awaitEndOfOutage(ctx, err)
}

// ungrantedInterval is the time between two lists of an optional resource that the RBAC role omits.
// Frequent refusals would trigger security alerts.
const ungrantedInterval = 5 * time.Minute

// wasNeverGranted reports whether the cache is optional, has never synced, and has been refused for
// longer than an API server takes to start.
func (c *Cache) wasNeverGranted() bool {
	c.mu.Lock()
	since := c.forbiddenSince
	c.mu.Unlock()
	return c.optional && !c.HasSynced() && !since.IsZero() && time.Since(since) >= accessInterval
}
