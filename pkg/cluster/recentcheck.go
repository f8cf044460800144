package cluster

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

const (
	// slowList is how long an API server waits for its own watch cache before it reads from etcd instead.
	slowList = 3 * time.Second
	// serverLagLimit bounds the wait for an API server's watch cache, and for a response to a list.
	serverLagLimit = time.Minute
	// probeSeconds is the timeout of the watch that shows which changes a cache must have.
	probeSeconds = 1
	// probeLimit ends that watch if a proxy ignores its timeout.
	probeLimit = 10 * time.Second
	// standstill is how long a cache may lack a change without advancing before its watch is restarted.
	standstill = 5 * time.Second
	// newListLimit bounds the wait for a new list after the cache's version has expired.
	newListLimit = 30 * time.Second
)

var (
	errIncomparable = errors.New("the resource versions cannot be compared")
	errNoNewList    = errors.New("the cache's resource version has expired, and no new list has replaced it")
	errProbeCut     = errors.New("a watch has ended before its timeout")
)

// cannotTell reports whether err means that repeating the check would never show more. Deletions then go
// on without it, as they do with external-provisioner.
func cannotTell(err error) bool {
	return apierrors.IsForbidden(err) || errors.Is(err, errIncomparable) || errors.Is(err, errNoNewList)
}

func (c *Cache) version() string { return c.GetIndexer().LastStoreSyncResourceVersion() }

// checkRecent returns nil when the cache has every change from before the call. It tells heldUp the
// cause of an unusual wait.
//
// The API server's version counts the writes to all resources, so the cache of a quiet resource may
// never reach it. A second watch therefore finds the last change to this resource.
func (c *Cache) checkRecent(ctx context.Context, heldUp func(error)) error {
	present, err := c.presentVersion(ctx, heldUp)
	if err != nil {
		return err
	}

	cached := c.version()
	if _, err := resourceversion.CompareResourceVersion(cached, present); err != nil {
		return errIncomparable
	}
	target, err := c.lastChangeUpTo(ctx, cached, present)
	if apierr.Expired(err) {
		heldUp(fmt.Errorf("the sidecar is listing %s again, because the API server no longer has the changes since its last list", c.name))
		if err = c.awaitNewList(ctx, cached); err == nil {
			target, err = c.lastChangeUpTo(ctx, c.version(), present)
		}
	}
	if err != nil {
		return err
	}
	return c.awaitVersion(ctx, target, heldUp)
}

// presentVersion returns the API server's resource version. All watches are served from the API server's
// own watch cache, so if that seems to lag, presentVersion waits until it has reached this version.
func (c *Cache) presentVersion(ctx context.Context, heldUp func(error)) (string, error) {
	listCtx, cancel := context.WithTimeout(ctx, serverLagLimit)
	defer cancel()
	asked := time.Now()
	present, err := c.currentVersion(listCtx, c.version())
	// Only a slow list is a sign of that lag. In a quiet cluster, the watch cache of an API server before
	// Kubernetes 1.31 never reaches the present version, although it lacks nothing.
	if err != nil || time.Since(asked) < slowList {
		return present, err
	}

	heldUp(fmt.Errorf("the API server is slow, or its own cache of %s is behind", c.name))
	_ = wait.PollUntilContextTimeout(ctx, checkPause, serverLagLimit, true, func(ctx context.Context) (bool, error) {
		_, err := c.listByName(ctx, metav1.ListOptions{FieldSelector: versionQuery.FieldSelector, ResourceVersion: present})
		return err == nil, nil
	})
	return present, ctx.Err()
}

// lastChangeUpTo returns the version that a cache at from must reach to have all changes up to present.
func (c *Cache) lastChangeUpTo(ctx context.Context, from, present string) (string, error) {
	// The timeout can cut a long series of changes short, so only a watch that shows none is the last.
	for !isAtLeast(from, present) {
		last, isComplete, err := c.probe(ctx, from, present)
		if err != nil || isComplete || last == from {
			return last, err
		}
		from = last
	}
	return from, nil
}

// probe watches for a second, and returns the version of the last change after from and up to present, or
// else from. isComplete means that the watch has got beyond present. It bypasses the cache's filter.
func (c *Cache) probe(ctx context.Context, from, present string) (last string, isComplete bool, _ error) {
	probeCtx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	sentAt := time.Now()
	w, err := c.watch(probeCtx, metav1.ListOptions{ResourceVersion: from, TimeoutSeconds: new(int64(probeSeconds))})
	if err != nil {
		return "", false, err
	}
	defer w.Stop()
	if reflect.TypeOf(w) == reflect.TypeOf(watch.NewEmptyWatch()) { // client-go hides a request without a response this way.
		return "", false, errProbeCut
	}

	for last = from; last != present; {
		_, version, err := nextEvent(probeCtx, w)
		hasOutlivedTimeout := probeCtx.Err() != nil
		switch {
		case err == nil && isAtLeast(present, version):
			last = version
		case err == nil:
			return last, true, nil
		case hasOutlivedTimeout:
			return last, false, ctx.Err()
		case !errors.Is(err, errWatchEnded):
			return "", false, err
		case time.Since(sentAt) < probeSeconds*time.Second:
			return "", false, errProbeCut
		default:
			return last, false, nil
		}
	}
	return last, true, nil
}

// awaitNewList replaces the content of a cache whose version has expired. Its own watch may still be
// running, and finds out only when it is restarted.
func (c *Cache) awaitNewList(ctx context.Context, expired string) error {
	c.restartWatch(ctx, expired)
	err := wait.PollUntilContextTimeout(ctx, gatePollInterval, newListLimit, true, func(context.Context) (bool, error) {
		return c.version() != expired, nil
	})
	if err != nil && ctx.Err() == nil {
		return errNoNewList
	}
	return err
}

// awaitVersion waits until the cache has reached target, which is the version of a real change.
func (c *Cache) awaitVersion(ctx context.Context, target string, heldUp func(error)) error {
	began := time.Now()
	version, advancedAt := c.version(), began
	return wait.PollUntilContextCancel(ctx, gatePollInterval, true, func(context.Context) (bool, error) {
		if current := c.version(); current != version {
			version, advancedAt = current, time.Now()
		}
		if isAtLeast(version, target) || c.isIgnored() {
			return true, nil
		}
		if time.Since(began) >= checkPause {
			heldUp(fmt.Errorf("the sidecar's watch of %s is behind the API server", c.name))
		}
		if time.Since(advancedAt) >= standstill {
			c.restartWatch(ctx, version)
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
