package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"
)

const (
	// maxTimeAhead is how long a cache's resource version may be higher than the API server's. After
	// that time, etcd has probably been restored from a backup. The revision of kine (k3s's
	// substitute for etcd) can also step back behind a load balancer, but only for a second.
	maxTimeAhead = 10 * time.Second
	// gatePollInterval is how often Gate checks the caches while it blocks.
	gatePollInterval = 50 * time.Millisecond
)

// unusedName is the object name and namespace in versionQuery's request. Neither needs to exist.
const unusedName = "csi-provisioner-version-check"

// versionQuery is a list request whose only purpose is to get the current resource version. It sets
// no version, so it is a consistent read. Selecting a name lets etcd look up a single key, whereas a
// limit alone would make etcd count all keys.
var versionQuery = metav1.ListOptions{FieldSelector: "metadata.name=" + unusedName, Limit: 1}

// currentVersion returns the API server's current resource version. cached is a version that the
// cache had before the call. Versions only grow, so if cached is higher, the cache is ahead of the
// API server. currentVersion then marks the cache as distrusted, and waits for the API server to
// reach cached. After maxTimeAhead, it calls onAhead and returns an error.
func (c *Cache) currentVersion(ctx context.Context, cached string) (string, error) {
	var aheadSince time.Time
	for {
		askedAt := time.Now()
		current, err := c.versionOfList(ctx, versionQuery)
		if err != nil {
			return "", err
		}
		if order, err := resourceversion.CompareResourceVersion(cached, current); err != nil || order <= 0 {
			return current, nil //nolint:nilerr // Versions that can't be compared prove nothing.
		}

		c.distrust()
		if aheadSince.IsZero() {
			aheadSince = time.Now()
			klog.FromContext(ctx).Info("The API server is behind a cache; pausing work until it catches up",
				"resource", c.name, "cached", cached, "server", current, "timeout", maxTimeAhead)
		}
		if askedAt.Sub(aheadSince) >= maxTimeAhead {
			err := fmt.Errorf("the cache of %s is ahead of the API server (resource version %s, the server has %s): etcd was probably restored from a backup, "+
				"and the process must restart", c.name, cached, current)
			c.onAhead(err)
			return "", err
		}
		select {
		case <-ctx.Done():
			return "", context.Cause(ctx)
		case <-time.After(catchUpRetry):
		}
	}
}

// versionOfList returns the resource version of a list that selects one name.
func (c *Cache) versionOfList(ctx context.Context, options metav1.ListOptions) (string, error) {
	list, err := c.listByName(ctx, options)
	if err != nil {
		return "", err
	}
	accessor, err := meta.ListAccessor(list)
	if err != nil {
		return "", fmt.Errorf("list of %s: %w", c.name, err)
	}
	return accessor.GetResourceVersion(), nil
}

// distrust stops the cache's watch, and makes the cache list again. A new list is needed even if the
// API server reaches the cache's version later, because a restored etcd reuses versions for
// different changes.
func (c *Cache) distrust() {
	c.catchUp.noteAhead()
	c.distrusted.Store(true)
	c.stopWatch()
}

// stopWatch ends the cache's watch. tryWatch then decides whether it may be resumed.
func (c *Cache) stopWatch() {
	if w := c.latestWatch.Load(); w != nil {
		(*w).Stop()
	}
}

// checkNotAhead returns an error unless the API server has reached the version from which a list or
// watch is about to start. Like currentVersion, it may wait, and may mark the cache as distrusted.
func (c *Cache) checkNotAhead(ctx context.Context, version string) error {
	if c.onAhead == nil || version == "" || version == anyVersion {
		return nil
	}
	_, err := c.currentVersion(ctx, version)
	return err
}

// Gate blocks while a cache that was ahead of the API server has not listed again. It returns an
// error only if ctx ends first. Use it as loop.Config.Gate to pause a controller's workers.
func (i *Informers) Gate(ctx context.Context) error {
	if i.allTrusted() {
		return nil
	}
	return wait.PollUntilContextCancel(ctx, gatePollInterval, false, func(context.Context) (bool, error) {
		return i.allTrusted(), nil
	})
}

// allTrusted reports whether no cache is distrusted, apart from one that is ignored anyway.
func (i *Informers) allTrusted() bool {
	return !slices.ContainsFunc(i.builtInCaches(), func(c *Cache) bool { return c.distrusted.Load() && !c.isIgnored() })
}

// reportAhead passes err to Supervise. It drops err if Supervise has yet to receive an earlier error.
func (i *Informers) reportAhead(err error) {
	select {
	case i.ahead <- err:
	default:
	}
}

// Supervise returns an error when a cache has been ahead of the API server for ten seconds, or nil
// when ctx ends. The caches are checked by CatchUp and whenever a watch is resumed. After an error,
// nothing in memory can be trusted, and the process must exit.
func (i *Informers) Supervise(ctx context.Context) error {
	select {
	case err := <-i.ahead:
		return err
	case <-ctx.Done():
		return nil
	}
}
