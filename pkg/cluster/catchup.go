package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"
)

// Resource names a cache of Informers for CaughtUp.
type Resource int

// The resources of Informers.CaughtUp.
const (
	Claims Resource = iota
	PVs
	Attachments
)

// catchUpRetry is the pause after a failed read of the current version.
const catchUpRetry = time.Second

// CatchUp reads from the API server the resource version that each cache must reach for CaughtUp. It retries until it has
// all of them or ctx ends. Call it after this process has become the leader: then the changes of earlier leaders are older
// than these versions.
func (i *Informers) CatchUp(ctx context.Context) {
	var reading sync.WaitGroup
	for _, c := range []*Cache{i.claims, i.pvs, i.attachments} {
		if c != nil && !i.noStandby {
			reading.Go(func() { c.readVersion(ctx) })
		}
	}
	reading.Wait()
}

// readVersion is CatchUp for one cache.
func (c *Cache) readVersion(ctx context.Context) {
	_ = wait.PollUntilContextCancel(ctx, catchUpRetry, true, func(ctx context.Context) (bool, error) {
		if c.forbidden() {
			c.catchUp.skip() // if the right is granted later, a new list fills the cache
			return true, nil
		}
		version, err := c.currentVersion(ctx, c.LastSyncResourceVersion())
		if err != nil {
			klog.FromContext(ctx).V(2).Info("Cannot read the current resource version, using live reads instead of the cache", "resource", c.name, "err", err)
			return false, nil
		}
		c.catchUp.setTarget(version)
		return true, nil
	})
}

// currentVersion returns the current resource version of the API server. seen is one that the cache had before the call.
// Versions only grow, so it is an error if that one is higher.
func (c *Cache) currentVersion(ctx context.Context, seen string) (string, error) {
	list, err := c.list(ctx, metav1.ListOptions{Limit: 1}) // without a version, a consistent read
	if err != nil {
		return "", err
	}
	accessor, err := meta.ListAccessor(list)
	if err != nil {
		return "", fmt.Errorf("list of %s: %w", c.name, err)
	}
	current := accessor.GetResourceVersion()
	if order, err := resourceversion.CompareResourceVersion(seen, current); err == nil && order > 0 {
		err := fmt.Errorf("the cache of %s is ahead of the API server (resource version %s, the server has %s): "+
			"etcd was probably restored from a backup, and the process must start again", c.name, seen, current)
		c.onAhead(err)
		return "", err
	}
	return current, nil
}

// checkNotAhead returns an error unless the API server has reached the version from which a list or watch continues.
func (c *Cache) checkNotAhead(ctx context.Context, version string) error {
	if c.onAhead == nil || version == "" || version == "0" {
		return nil
	}
	_, err := c.currentVersion(ctx, version)
	return err
}

// reportAhead ends Supervise with the first error.
func (i *Informers) reportAhead(err error) {
	select {
	case i.ahead <- err:
	default:
	}
}

// Supervise returns an error when a cache is found to be ahead of the API server, and nil when ctx ends. This is checked
// by CatchUp and whenever a watch is resumed. After an error nothing in memory can be trusted: the process must exit.
func (i *Informers) Supervise(ctx context.Context) error {
	select {
	case err := <-i.ahead:
		return err
	case <-ctx.Done():
		return nil
	}
}

// CaughtUp reports whether the cache has everything that happened before CatchUp was called; true for a resource that is
// not watched. Until then, read from the API server before an irreversible step. Do not wait for it: the cache of a resource
// that seldom changes may get its next version from a bookmark after a minute.
func (i *Informers) CaughtUp(resource Resource) bool {
	c := map[Resource]*Cache{Claims: i.claims, PVs: i.pvs, Attachments: i.attachments}[resource]
	switch {
	case c == nil, c.forbidden():
		return true
	case !c.HasSynced():
		return false
	}
	return i.noStandby || c.catchUp.reached(c.GetIndexer().LastStoreSyncResourceVersion)
}

// catchUp compares the resource version of a cache with a target: the version that the API server had when this process
// became the leader. Until the cache has reached it, its content may be arbitrarily old, because the watch of a standby may
// have been interrupted. The zero value has not caught up. Its methods may be called concurrently.
type catchUp struct {
	mu      sync.Mutex
	version string // the target; "" until it is read
	done    bool
}

// setTarget sets the resource version to reach.
func (u *catchUp) setTarget(version string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.version, u.done = version, false
}

// skip says that there is nothing to catch up with.
func (u *catchUp) skip() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.done = true
}

// reached reports whether the cache has reached the target. stored returns its resource version, "" if that is unknown.
// Versions that cannot be compared are not reached.
func (u *catchUp) reached(stored func() string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.done {
		order, err := resourceversion.CompareResourceVersion(stored(), u.version)
		u.done = err == nil && order >= 0
	}
	return u.done
}
