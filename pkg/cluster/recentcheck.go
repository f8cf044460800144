package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/replay"
)

const (
	// serverLagLimit bounds the wait for an API server's watch cache. Before Kubernetes 1.31, that of a
	// quiet resource never reaches the present version, although it lacks nothing.
	serverLagLimit = time.Minute
	// quickReplay is the timeout of a check's watches, until the end of one has proved nothing.
	quickReplay = time.Second
	// lateReplay is how long after its timeout a watch is named as the cause of a wait.
	lateReplay = time.Second
	// standstill is how long a cache may lack a change without advancing before its watch is restarted.
	standstill = 5 * time.Second
)

// errCannotTell means that repeating the check would never show more. Deletions then go on without it,
// as they do with external-provisioner.
var errCannotTell = errors.New("the API server cannot tell")

func (c *Cache) version() string { return c.GetIndexer().LastStoreSyncResourceVersion() }

// cacheCheck is one check that a cache is recent.
type cacheCheck struct {
	cache *Cache
	// heldUp is told the cause of an unusual wait.
	heldUp func(error)
}

// run returns nil when the cache has every change from before the call.
//
// The API server's version counts the writes to all resources, so the cache of a quiet resource may
// never reach it. A second watch therefore finds the last change to this resource.
func (c cacheCheck) run(ctx context.Context) error {
	// Even a 403 fails the check, because an API server that is starting refuses everything, and that is
	// just when the caches are stale.
	goal, isQuick, err := c.presentVersion(ctx)
	if err != nil {
		return err
	}
	if _, err := resourceversion.CompareResourceVersion(c.cache.version(), goal); err != nil {
		return fmt.Errorf("%w: %w", errCannotTell, err)
	}
	if !isQuick {
		if err := c.awaitServer(ctx, goal); err != nil {
			return err
		}
	}

	lastChange, err := c.lastChangeUpTo(ctx, goal)
	if err != nil {
		return err
	}
	return c.awaitVersion(ctx, lastChange)
}

// presentVersion returns the version of a consistent list. Unless that list was quick, the API server's
// own watch cache, which serves all watches, may be behind.
func (c cacheCheck) presentVersion(ctx context.Context) (version string, isQuick bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, replay.ListLimit)
	defer cancel()
	asked := time.Now()
	version, err := c.cache.currentVersion(ctx, c.cache.version())
	return version, time.Since(asked) < replay.SlowList, err
}

// servedVersion returns the version of the API server's watch cache, or the present one if it has none.
func (c cacheCheck) servedVersion(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, replay.ListLimit)
	defer cancel()
	return c.cache.versionOfList(ctx, metav1.ListOptions{FieldSelector: versionQuery.FieldSelector, ResourceVersion: anyVersion})
}

// awaitServer waits until the API server's watch cache has reached goal or no longer seems to lag, for
// serverLagLimit at most. It doesn't list at the version goal, because client-go would repeat the 504 that
// such a list gets from a watch cache that is merely quiet.
func (c cacheCheck) awaitServer(ctx context.Context, goal string) error {
	c.heldUp(fmt.Errorf("the API server is slow, or its own cache of %s is behind", c.cache.name))
	waitCtx, cancel := context.WithTimeout(ctx, serverLagLimit)
	defer cancel()

	err := wait.PollUntilContextCancel(waitCtx, checkPause, true, func(ctx context.Context) (bool, error) {
		served, err := c.servedVersion(ctx)
		if err != nil || replay.IsAtLeast(served, goal) {
			return true, err
		}
		_, isQuick, err := c.presentVersion(ctx)
		return isQuick, err
	})
	if waitCtx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// lastChangeUpTo returns the version that the cache must reach to have all changes up to goal.
//
// No timer ends its retries, because the deletion would then erase what a stuck watch hides. The goal is
// never raised instead, so the cache's own next bookmark or list ends them.
func (c cacheCheck) lastChangeUpTo(ctx context.Context, goal string) (string, error) {
	last := c.cache.version()
	noteChange := func(changed metav1.Object) { last = changed.GetResourceVersion() }
	timeout := quickReplay
	for isFirst := true; !replay.IsAtLeast(last, goal); isFirst = false {
		from := last
		end, err := c.replay(ctx, replay.Request{Watch: c.cache.watch, From: from, Goal: goal, Timeout: timeout}, noteChange)
		switch {
		case end == replay.Reached, end == replay.OnTime && last == from:
			return last, nil
		case end == replay.OnTime: // The timeout can cut a long series of changes short.
			continue
		case err == nil:
			c.noteLateWatch()
			timeout = replay.BookmarkTimeout
		case apierr.Expired(err):
			c.provokeNewList(ctx, from)
		case isFirst && apierrors.IsForbidden(err): // A list has just succeeded, so the role lacks the verb watch.
			return "", fmt.Errorf("%w: %w", errCannotTell, err)
		default:
			return "", err
		}

		// Neither a bookmark nor a new list gets beyond the API server's watch cache.
		served, err := c.servedVersion(ctx)
		if err != nil {
			return "", err
		}
		if replay.IsAtLeast(goal, served) {
			goal = served
		}
		if cached := c.cache.version(); replay.IsAtLeast(cached, last) {
			last = cached
		}
	}
	return last, nil
}

// replay is replay.Changes, and names the watch as the cause of the wait while it is overdue.
func (c cacheCheck) replay(ctx context.Context, r replay.Request, changed func(metav1.Object)) (replay.End, error) {
	overdue := time.AfterFunc(r.Timeout+lateReplay, c.noteLateWatch)
	defer overdue.Stop()
	return replay.Changes(ctx, r, changed)
}

func (c cacheCheck) noteLateWatch() {
	c.heldUp(fmt.Errorf("short watches of %s are late, because the API server is slow or a proxy holds them back", c.cache.name))
}

// provokeNewList makes a cache whose version has expired list again, and gives it a moment for that.
// Its own watch may still be running, and finds out only when it is restarted.
func (c cacheCheck) provokeNewList(ctx context.Context, expired string) {
	c.heldUp(fmt.Errorf("the sidecar is listing %s again, because the API server no longer has the changes since its last list", c.cache.name))
	c.cache.restartWatch(ctx, expired)
	pause(ctx, checkPause)
}

// awaitVersion waits until the cache has reached target, which is the version of a real change.
func (c cacheCheck) awaitVersion(ctx context.Context, target string) error {
	began := time.Now()
	version, advancedAt := c.cache.version(), began
	return wait.PollUntilContextCancel(ctx, gatePollInterval, true, func(context.Context) (bool, error) {
		if current := c.cache.version(); current != version {
			version, advancedAt = current, time.Now()
		}
		if replay.IsAtLeast(version, target) || c.cache.isIgnored() {
			return true, nil
		}
		if time.Since(began) >= checkPause {
			c.heldUp(fmt.Errorf("the sidecar's watch of %s is behind the API server", c.cache.name))
		}
		if time.Since(advancedAt) >= standstill {
			c.cache.restartWatch(ctx, version)
		}
		return false, nil
	})
}

// restartWatch stops the cache's watch, which client-go then resumes. It does so once for each version,
// because a watch whose events are merely slow to arrive would otherwise never deliver one.
func (c *Cache) restartWatch(ctx context.Context, version string) {
	if w := c.latestWatch.Load(); w != nil && c.restartedAt != version {
		klog.FromContext(ctx).Info("Restarting a watch that may be stuck", "resource", c.name, "resourceVersion", version)
		c.restartedAt = version
		(*w).Stop()
	}
}
