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
	// bookmarkWatchLimit ends the watch for a bookmark if the API server doesn't end it.
	bookmarkWatchLimit = 10 * time.Second
	// regularBookmarkLimit is the time within which a cache's own watch gets a bookmark, unless that
	// watch is stuck.
	regularBookmarkLimit = 2 * time.Minute
)

// catchUpByBookmark helps a new leader find out sooner that a cache has all writes of the previous
// leader. target is the resource version that the API server had when Informers.CatchUp was called.
//
// Writes to any resource raise the API server's version. A cache can therefore have every change
// to its own resource, and still stay below target until its watch gets a bookmark. So a second
// watch finds the last change to this resource, and a cache that has that change has caught up.
func (c *Cache) catchUpByBookmark(ctx context.Context, target string) {
	// A watch without a specific version would start from the present, and so hide deletions.
	cached := c.version()
	if cached == "" || cached == anyVersion || isAtLeast(cached, target) {
		return
	}

	lastChange, err := c.lastChangeBetween(ctx, cached, target)
	if err == nil && lastChange != target {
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
	_, _, err = nextEvent(ctx, w)
	return err
}

// lastChangeBetween returns the version that a cache at version from must reach to have all changes
// up to target. The watch bypasses the cache's filter, which would turn some changes into bookmarks.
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
		case isAtLeast(version, target): // This bookmark proves that no other change precedes target.
			return lastChange, nil
		}
	}
	return target, nil // A change has reached target, so the cache gets there without a bookmark.
}

var errWatchEnded = errors.New("the watch has ended")

// nextEvent returns the type and the resource version of the next change or bookmark.
func nextEvent(ctx context.Context, w watch.Interface) (watch.EventType, string, error) {
	select {
	case <-ctx.Done():
		return "", "", context.Cause(ctx)
	case event, open := <-w.ResultChan():
		if !open {
			return "", "", errWatchEnded
		}
		object, isObject := event.Object.(metav1.Object)
		if !isObject {
			return "", "", apierrors.FromObject(event.Object)
		}
		return event.Type, object.GetResourceVersion(), nil
	}
}
