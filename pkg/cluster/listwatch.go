package cluster

import (
	"context"
	"errors"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/pager"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/outage"
)

// anyVersion asks for whatever the watch cache of the API server has.
const anyVersion = "0"

// listAll fills the cache from an API server without streaming lists.
func (c *Cache) listAll(ctx context.Context, options metav1.ListOptions) (list runtime.Object, err error) {
	defer func() { c.awaitList(ctx, err) }()
	version := options.ResourceVersion
	if err := c.checkNotAhead(ctx, version); err != nil {
		return nil, err
	}
	// The reflector asks for anyVersion first, then for nothing older than it has, and for no version if that fails.
	fromWatchCache := (c.fromWatchCache && version != "") || (c.startsFromWatchCache && version == anyVersion)
	if fromWatchCache {
		list, err = c.listFromWatchCache(ctx, version)
	} else {
		list, err = c.listInPages(ctx)
	}
	if err != nil {
		return nil, err
	}
	if fromWatchCache && version == anyVersion {
		c.listedAny.Store(true)
	}
	c.granted()
	c.distrusted.Store(false)
	c.justListed.Store(true)
	return list, nil
}

// listFromWatchCache sets no limit, with which the API server may read from etcd.
func (c *Cache) listFromWatchCache(ctx context.Context, version string) (runtime.Object, error) {
	options := metav1.ListOptions{ResourceVersion: version}
	if c.reader != nil {
		list, _, err := c.reader.list(ctx, c, options)
		return list, err
	}
	return c.trimmedPage(ctx, options)
}

// listInPages trims each page before it asks for the next, so that the whole list is never in memory. The list is a
// consistent read: with anyVersion the API server ignores the size of a page.
func (c *Cache) listInPages(ctx context.Context) (runtime.Object, error) {
	pages := pager.ListPager{PageSize: pageSize, PageFn: c.trimmedPage}
	if c.reader != nil {
		pages.PageFn = c.reader.largePages(c)
	}
	list, _, err := pages.List(ctx, metav1.ListOptions{})
	return list, err
}

// trimmedPage returns one page, with items of the type *trimmedItem.
func (c *Cache) trimmedPage(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
	page, err := c.list(ctx, options)
	if err != nil {
		return nil, err
	}
	return c.trimList(page)
}

func (c *Cache) trimList(page runtime.Object) (runtime.Object, error) {
	position, err := meta.ListAccessor(page)
	if err != nil {
		return nil, err
	}
	trimmed := &internalversion.List{
		ListMeta: metav1.ListMeta{ResourceVersion: position.GetResourceVersion(), Continue: position.GetContinue()},
	}
	err = meta.EachListItemWithAlloc(page, func(item runtime.Object) error { return c.addTrimmed(trimmed, item) })
	return trimmed, err
}

func (c *Cache) addTrimmed(list *internalversion.List, item runtime.Object) error {
	stored, err := c.trim(item)
	list.Items = append(list.Items, &trimmedItem{stored: stored})
	return err
}

// trimmedItem carries a trimmed object, which need not be a runtime.Object, through the reflector to transform.
type trimmedItem struct {
	metav1.TypeMeta
	stored any
}

// DeepCopyObject implements runtime.Object. The copy shares the stored object, which is read-only.
func (t *trimmedItem) DeepCopyObject() runtime.Object { return &trimmedItem{stored: t.stored} }

// GetObjectMeta implements metav1.ObjectMetaAccessor, from which the informer gets the key.
func (t *trimmedItem) GetObjectMeta() metav1.Object {
	object, _ := meta.Accessor(t.stored) // the informer reports an object without metadata
	return object
}

// transform returns what the cache stores for an object of a list or watch.
func (c *Cache) transform(obj any) (any, error) {
	if item, ok := obj.(*trimmedItem); ok {
		return item.stored, nil
	}
	return c.trim(obj)
}

// startWatch starts a watch, unless its version is ahead of the API server, which would accept it and send nothing.
func (c *Cache) startWatch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
	if !c.justListed.Swap(false) {
		if err := c.checkNotAhead(ctx, options.ResourceVersion); err != nil {
			c.awaitServer(ctx, err)
			return nil, relistAfterOutage(options, err)
		}
	}
	w, err := c.watch(ctx, options)
	if options.SendInitialEvents != nil && utilnet.IsConnectionRefused(err) {
		c.watchFailed(ctx, nil, err) // the reflector retries a streaming list without telling
	}
	if err != nil {
		c.awaitServer(ctx, err)
		return nil, relistAfterOutage(options, err)
	}
	c.granted()
	c.watcher.Store(&w) // first, so that distrust either stops this watch or is seen below
	if options.SendInitialEvents != nil {
		c.distrusted.Store(false)
	} else if c.distrusted.Load() {
		w.Stop()
		return nil, apierrors.NewResourceExpired("the cache was ahead of the API server") // the reflector lists again
	}
	return w, nil
}

// awaitServer waits for the end of an outage, if err shows one.
func (c *Cache) awaitServer(ctx context.Context, err error) {
	// A cache that each node has keeps the backoff of client-go, or all nodes would come back at the same moment.
	if !c.fromWatchCache {
		outage.Await(ctx, err, c.list, func(err error) { c.watchFailed(ctx, nil, err) })
	}
}

// awaitList is awaitServer for the error of a list. If no work can be done without the cache, missing permissions count
// as an outage too.
func (c *Cache) awaitList(ctx context.Context, err error) {
	if c.required && !c.fromWatchCache {
		outage.AwaitAccess(ctx, err, c.list, func(err error) { c.watchFailed(ctx, nil, err) })
		return
	}
	c.awaitServer(ctx, err)
}

// relistAfterOutage hides a refused connection from the reflector, so that it lists again and does not resume the
// watch. etcd may be restored during the outage, and reach the version of the watch again with other changes.
func relistAfterOutage(options metav1.ListOptions, err error) error {
	if options.SendInitialEvents == nil && utilnet.IsConnectionRefused(err) {
		return errors.New(err.Error())
	}
	return err
}
