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
	// behindLimit is how long a cache's resource version may be ahead of the API server's. After
	// that, etcd has probably been restored from a backup. The revision of kine (k3s's substitute
	// for etcd) can also step back behind a load balancer, but only for a second.
	behindLimit = 10 * time.Second
	// gatePoll is how often a closed Gate looks at the caches.
	gatePoll = 50 * time.Millisecond
)

// unusedName stands for an object and a namespace that don't need to exist.
const unusedName = "csi-provisioner-version-check"

// versionQuery asks for the current resource version. Because it has no version itself, it is a
// consistent read. The name lets etcd look up one key, whereas a limit alone makes it count them all.
var versionQuery = metav1.ListOptions{FieldSelector: "metadata.name=" + unusedName, Limit: 1}

// currentVersion returns the API server's current resource version. seen is one that the cache had
// before the call. Versions only grow, so if seen is higher, the cache is ahead, and currentVersion
// waits for the API server. After behindLimit, it calls onAhead and returns an error.
func (c *Cache) currentVersion(ctx context.Context, seen string) (string, error) {
	var behindSince time.Time
	for {
		asked := time.Now()
		list, err := c.listByName(ctx, versionQuery)
		if err != nil {
			return "", err
		}
		accessor, err := meta.ListAccessor(list)
		if err != nil {
			return "", fmt.Errorf("list of %s: %w", c.name, err)
		}

		current := accessor.GetResourceVersion()
		if order, err := resourceversion.CompareResourceVersion(seen, current); err != nil || order <= 0 {
			return current, nil //nolint:nilerr // Versions that can't be compared prove nothing.
		}

		c.distrust()
		if behindSince.IsZero() {
			behindSince = time.Now()
			klog.FromContext(ctx).Info("The API server is behind a cache; pausing work until it catches up",
				"resource", c.name, "cached", seen, "server", current, "timeout", behindLimit)
		}
		if asked.Sub(behindSince) >= behindLimit {
			err := fmt.Errorf("the cache of %s is ahead of the API server (resource version %s, the server has %s): etcd was probably restored from a backup, "+
				"and the process must restart", c.name, seen, current)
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

// distrust makes the cache list again. That is needed even if the API server reaches the cache's
// version later, because a restored etcd reuses those versions for different changes.
func (c *Cache) distrust() {
	c.catchUp.noteAhead()
	c.distrusted.Store(true)
	if running := c.watcher.Load(); running != nil {
		(*running).Stop()
	}
}

// checkNotAhead returns an error unless the API server has reached the version of a list or watch.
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
	if i.trusted() {
		return nil
	}
	return wait.PollUntilContextCancel(ctx, gatePoll, false, func(context.Context) (bool, error) {
		return i.trusted(), nil
	})
}

func (i *Informers) trusted() bool {
	return !slices.ContainsFunc(i.builtIn(), func(c *Cache) bool { return c.distrusted.Load() && !c.forbidden() })
}

// reportAhead passes err to Supervise, unless an earlier error is still waiting there.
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
