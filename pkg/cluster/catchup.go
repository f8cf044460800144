package cluster

import (
	"context"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// Resource names a cache for CaughtUp, which tells a new leader whether that cache has all the
// writes of the previous one. HasSynced doesn't prove that.
type Resource int

// These are the resources that Informers.CaughtUp accepts.
const (
	Claims Resource = iota
	PVs
	Attachments
)

// catchUpRetry is the pause after a failed read of the current version.
const catchUpRetry = time.Second

// CatchUp asks the API server for the resource version that each cache must reach for CaughtUp. It
// retries until it has all of them or ctx ends. Call it after WaitForSync, and after this process
// has become the leader, so that the changes of earlier processes are older than these versions.
//
// Watches that let a cache catch up sooner continue in the background for about two minutes at
// most, or until ctx ends.
func (i *Informers) CatchUp(ctx context.Context) {
	var reading sync.WaitGroup
	for _, c := range []*Cache{i.claims, i.pvs, i.attachments} {
		if c != nil && i.mayBeOld(c) {
			reading.Go(func() { c.readVersion(ctx) })
		}
	}
	reading.Wait()
}

// StartFromWatchCache takes the first lists of claims and PersistentVolumes from the API server's watch
// cache. It is for a process that may be a standby, whose caches must catch up in any case. A consistent
// list would prove nothing there, and takes many round trips to a slow etcd. Call it before Run.
func (i *Informers) StartFromWatchCache() {
	i.claims.startsFromWatchCache = true
	i.pvs.startsFromWatchCache = true

	// Only the cache shows a claim that asks for a released volume by name, so a stale list could let
	// that volume be deleted. An API server with streaming lists serves a consistent list of claims
	// from its cache too, and the cache of classes is the quickest to find out whether it has them.
	i.claims.consistentUnless = i.classes.cannotStream
}

// mayBeOld reports whether a synced cache may lack changes from before this process began to work.
func (i *Informers) mayBeOld(c *Cache) bool { return !i.noStandby || c.listedAny.Load() }

// readVersion is CatchUp for one cache.
func (c *Cache) readVersion(ctx context.Context) {
	_ = wait.PollUntilContextCancel(ctx, catchUpRetry, true, func(ctx context.Context) (bool, error) {
		if c.forbidden() {
			c.catchUp.skip() // If the permission is granted later, a new list fills the cache.
			return true, nil
		}

		version, err := c.currentVersion(ctx, c.LastSyncResourceVersion())
		if err != nil {
			klog.FromContext(ctx).V(2).Info(
				"Cannot read the current resource version, using live reads instead of the cache",
				"resource", c.name, "err", err)
			return false, nil
		}
		c.catchUp.setTarget(version)
		go loop.GuardFunc(ctx, c.name, func() { c.catchUpByBookmark(ctx, version) })
		return true, nil
	})
}

// CaughtUp reports whether the cache has everything that happened before CatchUp was called. It
// returns true for a resource that isn't watched. While it returns false, read from the API server
// before an irreversible step. Don't wait for it, because the cache of a resource that seldom
// changes may get its next version only from a bookmark, a minute later.
func (i *Informers) CaughtUp(resource Resource) bool {
	c := map[Resource]*Cache{Claims: i.claims, PVs: i.pvs, Attachments: i.attachments}[resource]
	switch {
	case c == nil, c.forbidden():
		return true
	case !c.HasSynced(), c.distrusted.Load():
		return false
	}
	return !i.mayBeOld(c) || c.catchUp.reached(c.GetIndexer().LastStoreSyncResourceVersion)
}

// catchUp compares the resource version of a cache with a target, which is the version that the API
// server had when this process became the leader. Until the cache reaches it, its content may be
// arbitrarily old, because the watch of a standby may have been interrupted, or because its list
// came from a watch cache. The zero value has not caught up. It is safe for concurrent use.
type catchUp struct {
	mu sync.Mutex
	// version is the target. It is empty until it has been read.
	version string
	done    bool
	// lastChange is a version below the target, after which the resource is known not to have changed.
	// It is empty while there is none.
	lastChange string
	// wasAhead means that the cache may hold objects from before a restore of etcd. The changes since
	// its version then don't tell what it lacks.
	wasAhead bool
}

// setTarget sets the resource version to reach.
func (u *catchUp) setTarget(version string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.version = version
	u.lastChange = ""
	u.done = false
}

// setLastChange sets lastChange, unless there is a newer target by now.
func (u *catchUp) setLastChange(target, version string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.version == target {
		u.lastChange = version
	}
}

// noteAhead records that the cache was ahead of the API server.
func (u *catchUp) noteAhead() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.wasAhead = true
}

// skip marks the cache as caught up without a target.
func (u *catchUp) skip() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.done = true
}

// reached reports whether the cache has reached the target or lastChange. stored returns the cache's
// resource version, or "" if that is unknown. Versions that can't be compared count as not reached.
func (u *catchUp) reached(stored func() string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.done {
		return true
	}

	version := stored()
	u.done = isAtLeast(version, u.version)
	hasLastChange := !u.wasAhead && isAtLeast(version, u.lastChange)
	return u.done || hasLastChange
}

// isAtLeast compares two resource versions. It returns false if they can't be compared.
func isAtLeast(version, target string) bool {
	order, err := resourceversion.CompareResourceVersion(version, target)
	return err == nil && order >= 0
}
