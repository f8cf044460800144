package cluster

import (
	"context"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/replay"
)

// regularBookmarkLimit is the time within which a cache's own watch gets a bookmark, unless that
// watch is stuck.
const regularBookmarkLimit = 2 * time.Minute

// catchUpByBookmark helps a new leader find out sooner that a cache has all writes of the previous
// leader. target is the resource version that the API server had when Informers.CatchUp was called.
//
// Writes to any resource raise the API server's version. A cache can therefore have every change
// to its own resource, and still stay below target until its watch gets a bookmark. So a second
// watch finds the last change to this resource, and a cache that has that change has caught up.
func (c *Cache) catchUpByBookmark(ctx context.Context, target string) {
	// A watch without a specific version would start from the present, and so hide deletions.
	cached := c.version()
	if cached == "" || cached == anyVersion || replay.IsAtLeast(cached, target) {
		return
	}

	// The watch bypasses the cache's filter, which would turn some changes into bookmarks.
	lastChange := cached
	request := replay.Request{Watch: c.watch, From: cached, Goal: target, Timeout: replay.BookmarkTimeout}
	end, err := replay.Changes(ctx, request, func(changed metav1.Object) { lastChange = changed.GetResourceVersion() })
	// If a change has reached target, the cache gets there without a bookmark.
	if end == replay.Reached && !replay.IsAtLeast(lastChange, target) {
		err = c.trustUntilNextChange(ctx, target, lastChange)
	}
	klog.FromContext(ctx).V(4).Info("Stopped the additional watch of a cache",
		"resource", c.name, "lastChange", lastChange, "err", err)
}

// trustUntilNextChange lets a cache that has reached lastChange count as caught up while the call
// lasts. It blocks until the resource changes again, its watch ends, or regularBookmarkLimit has
// passed. The next change takes a working cache past target. A cache whose watch is stuck would miss
// that change, so lastChange must not count any longer.
func (c *Cache) trustUntilNextChange(ctx context.Context, target, lastChange string) error {
	ctx, cancel := context.WithTimeout(ctx, regularBookmarkLimit)
	defer cancel()
	w, err := c.watch(ctx, metav1.ListOptions{ResourceVersion: target})
	if err != nil {
		return err
	}
	defer w.Stop()

	c.catchUp.setLastChange(target, lastChange)
	defer c.catchUp.setLastChange(target, "")
	select {
	case <-ctx.Done():
	case <-w.ResultChan():
	}
	return nil
}
