package cluster

import (
	"context"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/replay"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// Resource names a cache for CaughtUp, which tells a new leader whether that cache has all the
// writes of the previous leader. HasSynced doesn't prove that, because a synced cache can be stale.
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
// Watches that let a cache catch up sooner continue in the background for a few minutes at
// most, or until ctx ends.
func (i *Informers) CatchUp(ctx context.Context) {
	var reading sync.WaitGroup
	for _, c := range []*Cache{i.claims, i.pvs, i.attachments} {
		if c != nil && i.mayBeStale(c) {
			reading.Go(func() { c.readTarget(ctx) })
		}
	}
	reading.Wait()
}

// StartFromWatchCache lets the first list of claims come from the API server's watch cache if a
// consistent one would take many round trips to etcd. It is for a process that uses leader election,
// whose caches must catch up after the election in any case. Call it before Run.
//
// The list of PVs is always consistent. Only that cache can find a PV that was named under earlier
// flags, so a stale list could give its claim a second volume.
func (i *Informers) StartFromWatchCache() {
	// An API server that supports streaming lists serves consistent lists from its cache too. So claims
	// get a consistent list, unless the cache of classes, which is the quickest to find out, can't stream.
	i.claims.startsFromWatchCache = true
	i.claims.cancelsFirstList = i.classes.cannotStream
}

// mayBeStale reports whether a synced cache may lack changes from before this process began to work.
// That is possible with leader election, or after a list from the API server's watch cache.
func (i *Informers) mayBeStale(c *Cache) bool { return !i.noStandby || c.listedAnyVersion.Load() }

// readTarget reads and records the resource version that the cache must reach. It retries a failed
// read until ctx ends.
func (c *Cache) readTarget(ctx context.Context) {
	_ = wait.PollUntilContextCancel(ctx, catchUpRetry, true, func(ctx context.Context) (bool, error) {
		if c.isIgnored() {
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
//
// It also returns false while a node lists the PVs that its label selector has hidden until now.
func (i *Informers) CaughtUp(resource Resource) bool {
	c := map[Resource]*Cache{Claims: i.claims, PVs: i.pvs, Attachments: i.attachments}[resource]
	switch {
	case c == nil, c.isIgnored(): // The resource isn't watched, or may not be read.
		return true
	case !c.HasSynced(), c.distrusted.Load(), c.selection.lacksPVs():
		return false
	}
	return !i.mayBeStale(c) || c.catchUp.reached(c.version)
}

// catchUp compares the resource version of a cache with a target, which is the version that the API
// server had when this process became the leader. Until the cache reaches the target, its content
// may be arbitrarily old: the watch may have been interrupted before the election, or the list may
// have come from a watch cache. The zero value has not caught up. It is safe for concurrent use.
type catchUp struct {
	mu sync.Mutex
	// target is empty until it has been read from the API server.
	target string
	done   bool
	// lastChange is a version below the target, after which the resource is known not to have
	// changed. A cache need not get any further. lastChange is empty if no such version is known.
	lastChange string
	// wasAhead means that the cache may hold objects from before a restore of etcd. Having the last
	// change then doesn't prove that the cache is complete.
	wasAhead bool
}

func (u *catchUp) setTarget(version string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.target = version
	u.lastChange = ""
	u.done = false
}

// setLastChange sets lastChange to version, unless target has been replaced in the meantime.
func (u *catchUp) setLastChange(target, version string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.target == target {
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

// reached reports whether the cache has reached the target or lastChange. Only reaching the target
// is remembered, because lastChange can be withdrawn. cachedVersion returns the cache's resource
// version, or "" if that is unknown. Versions that can't be compared count as not reached.
func (u *catchUp) reached(cachedVersion func() string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.done {
		return true
	}

	version := cachedVersion()
	u.done = replay.IsAtLeast(version, u.target)
	hasLastChange := !u.wasAhead && replay.IsAtLeast(version, u.lastChange)
	return u.done || hasLastChange
}
