package cluster

import (
	"context"
	"errors"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/klog/v2"
)

const (
	// bookmarkWatchSeconds is the timeout of a watch whose purpose is to get a bookmark. The API
	// server sends one about two seconds before a watch times out, and otherwise once a minute.
	bookmarkWatchSeconds int64 = 3
	// bookmarkWatchLimit ends that watch if the API server doesn't.
	bookmarkWatchLimit = 10 * time.Second
	// ownBookmarkLimit is the time within which a cache gets a bookmark, unless its watch is stuck.
	ownBookmarkLimit = 2 * time.Minute
)

// catchUpByBookmark helps a new leader find out sooner that a cache has its predecessor's writes.
// target is the resource version that the API server had at Informers.CatchUp. Writes to any
// resource raise it, so a complete cache may not reach it until its watch gets a bookmark. A second
// watch therefore finds the last change to the cache's resource, and having that change is enough.
func (c *Cache) catchUpByBookmark(ctx context.Context, target string) {
	// A watch without a specific version would start from the present, and so hide deletions.
	stored := c.GetIndexer().LastStoreSyncResourceVersion()
	if stored == "" || stored == anyVersion || isAtLeast(stored, target) {
		return
	}

	lastChange, err := c.lastChangeBetween(ctx, stored, target)
	if err == nil && lastChange != target {
		err = c.trustUntilNextChange(ctx, target, lastChange)
	}
	klog.FromContext(ctx).V(4).Info("Stopped the additional watch of a cache",
		"resource", c.name, "lastChange", lastChange, "err", err)
}

// trustUntilNextChange lets lastChange stand in for the target for as long as it is the last one. The
// next change takes a working cache past the target, but a cache whose watch is stuck would miss it.
func (c *Cache) trustUntilNextChange(ctx context.Context, target, lastChange string) error {
	ctx, cancel := context.WithTimeout(ctx, ownBookmarkLimit)
	defer cancel()
	w, err := c.watch(ctx, metav1.ListOptions{ResourceVersion: target})
	if err != nil {
		return err
	}
	defer w.Stop()

	c.catchUp.setLastChange(target, lastChange)
	defer c.catchUp.setLastChange(target, "")
	_, _, err = nextEvent(ctx, w)
	return err
}

// lastChangeBetween returns the version at which a cache that starts at from has all changes up to
// target. Its watch bypasses the cache's filter, which would turn some changes into bookmarks.
func (c *Cache) lastChangeBetween(ctx context.Context, from, target string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, bookmarkWatchLimit)
	defer cancel()
	w, err := c.watch(ctx, metav1.ListOptions{
		ResourceVersion:     from,
		AllowWatchBookmarks: true,
		TimeoutSeconds:      new(bookmarkWatchSeconds),
	})
	if err != nil {
		return "", err
	}
	defer w.Stop()

	lastChange := from
	for !isAtLeast(lastChange, target) {
		eventType, version, err := nextEvent(ctx, w)
		switch {
		case err != nil:
			return "", err
		case eventType != watch.Bookmark:
			lastChange = version
		case isAtLeast(version, target):
			return lastChange, nil
		}
	}
	return target, nil // The same change takes the cache to the target.
}

// nextEvent returns the type and the resource version of the next change or bookmark.
func nextEvent(ctx context.Context, w watch.Interface) (watch.EventType, string, error) {
	select {
	case <-ctx.Done():
		return "", "", context.Cause(ctx)
	case event, open := <-w.ResultChan():
		if !open {
			return "", "", errors.New("the watch has ended")
		}
		object, isObject := event.Object.(metav1.Object)
		if !isObject {
			return "", "", apierrors.FromObject(event.Object)
		}
		return event.Type, object.GetResourceVersion(), nil
	}
}
