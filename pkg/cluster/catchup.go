package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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
		if c != nil {
			reading.Go(func() { c.readVersion(ctx) })
		}
	}
	reading.Wait()
}

// readVersion is CatchUp for one cache.
func (c *Cache) readVersion(ctx context.Context) {
	_ = wait.PollUntilContextCancel(ctx, catchUpRetry, true, func(ctx context.Context) (bool, error) {
		version, err := c.currentVersion(ctx)
		if err != nil {
			klog.FromContext(ctx).V(2).Info("Cannot read the current resource version, using live reads instead of the cache", "resource", c.name, "err", err)
			return false, nil
		}
		c.catchUp.setTarget(version)
		return true, nil
	})
}

// currentVersion returns the current resource version. A list without a version in its options is a consistent read.
func (c *Cache) currentVersion(ctx context.Context) (string, error) {
	list, err := c.list(ctx, metav1.ListOptions{Limit: 1})
	if err != nil {
		return "", err
	}
	accessor, err := meta.ListAccessor(list)
	if err != nil {
		return "", fmt.Errorf("list of %s: %w", c.name, err)
	}
	return accessor.GetResourceVersion(), nil
}

// CaughtUp reports whether the cache has everything that happened before CatchUp was called; true for a resource that is
// not watched. Until then, read from the API server before an irreversible step. Do not wait for it: the cache of a resource
// that seldom changes may get its next version from a bookmark after a minute.
func (i *Informers) CaughtUp(resource Resource) bool {
	c := map[Resource]*Cache{Claims: i.claims, PVs: i.pvs, Attachments: i.attachments}[resource]
	return c == nil || c.catchUp.reached(c.GetIndexer().LastStoreSyncResourceVersion)
}
