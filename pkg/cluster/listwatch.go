package cluster

import (
	"context"
	"reflect"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/pager"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

const (
	// anyVersion is the resource version that accepts whatever the API server's watch cache has.
	anyVersion = "0"
	// consistentVersion is the resource version that asks for a consistent read.
	consistentVersion = ""
)

// ReflectorSource returns lw as the source of a reflector. The reflector tries streaming lists unless
// noStreamingLists is true, or the client behind lw says that it has none, as client-go's fakes do.
func ReflectorSource(lw *cache.ListWatch, client any, noStreamingLists bool) cache.ListerWatcher {
	if noStreamingLists {
		client = withoutStreamingLists{}
	}
	return cache.ToListWatcherWithWatchListSemantics(lw, client)
}

type withoutStreamingLists struct{}

// IsWatchListSemanticsUnSupported is the method for which client-go's reflector looks.
func (withoutStreamingLists) IsWatchListSemanticsUnSupported() bool { return true }

// listAll is the function that client-go's reflector calls to fill the cache without a streaming list.
func (c *Cache) listAll(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
	if list := take(&c.readyList); list != nil { // tryPlainList has already read the list.
		return list, nil
	}

	c.noteCannotStream()
	list, err := c.readList(ctx, options.ResourceVersion)
	c.awaitAfterList(ctx, err) // This may block during an outage, or if a permission is missing.
	return list, err
}

// readList reads a plain (not streaming) list that is no older than version.
func (c *Cache) readList(ctx context.Context, version string) (list runtime.Object, err error) {
	if err := c.checkNotAhead(ctx, version); err != nil {
		return nil, err
	}

	// The reflector first asks for anyVersion, and later for the version that it already has. If that
	// request fails, it passes an empty version to get a consistent read. A cache may use the API
	// server's watch cache either for all lists but the consistent ones, or only for its first list.
	fromWatchCache := (c.fromWatchCache && version != consistentVersion) || (c.startsFromWatchCache && version == anyVersion)
	c.selection.beginList()
	c.filter.beginList()
	if fromWatchCache {
		list, err = c.listFromWatchCache(ctx, version)
	} else {
		list, err = c.listInPages(ctx)
	}
	if err != nil {
		return nil, err
	}
	if !c.filter.acceptList() {
		return nil, errSelectorDropped
	}
	c.filter.endList()

	if fromWatchCache && version == anyVersion {
		c.listedAnyVersion.Store(true)
	}
	c.noteGranted()
	c.distrusted.Store(false)
	c.justListed.Store(true)
	return list, nil
}

// listFromWatchCache lists without pages, because with a limit the API server may read from etcd.
func (c *Cache) listFromWatchCache(ctx context.Context, version string) (runtime.Object, error) {
	options := metav1.ListOptions{ResourceVersion: version}
	if c.reader != nil {
		list, _, err := c.reader.list(ctx, c, options)
		return list, err
	}
	return c.trimmedPage(ctx, options)
}

// listInPages trims each page before it asks for the next, so that the untrimmed list is never in
// memory. It makes a consistent read, because with anyVersion the API server ignores the page size.
func (c *Cache) listInPages(ctx context.Context) (runtime.Object, error) {
	pages := pager.ListPager{PageSize: pageSize, PageFn: c.trimmedPage}
	if c.reader != nil {
		pages.PageFn = c.reader.pageReader(c)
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
	listMeta, err := meta.ListAccessor(page)
	if err != nil {
		return nil, err
	}
	trimmed := &internalversion.List{
		ResourceVersion: listMeta.GetResourceVersion(),
		Continue:        listMeta.GetContinue(),
	}
	err = meta.EachListItemWithAlloc(page, func(item runtime.Object) error { return c.addTrimmed(trimmed, item) })
	return trimmed, err
}

func (c *Cache) addTrimmed(list *internalversion.List, item runtime.Object) error {
	if !c.filter.admit(item) {
		return nil
	}
	stored, err := c.transform(item)
	list.Items = append(list.Items, &trimmedItem{stored: stored})
	return err
}

// trimmedItem carries a trimmed object, which need not be a runtime.Object, through the reflector.
type trimmedItem struct{ stored any }

// GetObjectKind implements runtime.Object.
func (*trimmedItem) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }

// DeepCopyObject implements runtime.Object. The copy shares the stored object, which is read-only.
func (t *trimmedItem) DeepCopyObject() runtime.Object { return &trimmedItem{stored: t.stored} }

// GetObjectMeta implements metav1.ObjectMetaAccessor, from which the informer gets the key.
func (t *trimmedItem) GetObjectMeta() metav1.Object {
	object, _ := meta.Accessor(t.stored) // The informer reports an object without metadata.
	return object
}

// transform returns what the cache stores for an object of a list or watch.
func (c *Cache) transform(obj any) (any, error) {
	if item, ok := obj.(*trimmedItem); ok {
		return item.stored, nil
	}
	trimmed, err := c.trim(obj)
	if object, ok := obj.(metav1.Object); ok && err == nil && c.reusesEntries {
		return c.reuse(cache.MetaObjectToName(object).String(), trimmed), nil
	}
	return trimmed, err
}

// reuse returns the cached entry if it is equal to trimmed, and otherwise trimmed. Without this
// reuse, a new list would hold a second copy of the whole cache until the list is complete.
func (c *Cache) reuse(key string, trimmed any) any {
	// Handlers treat a reused entry as a resync, not as a change. A PV that should be deleted is
	// never reused, so that a new list retries the deletions that have failed during an outage.
	if pv, ok := trimmed.(*corev1.PersistentVolume); ok && volume.ShouldDelete(pv) {
		return trimmed
	}
	// Comparing the resource versions isn't enough, because a restored etcd reuses versions.
	cached := get(c, key)
	if reflect.DeepEqual(cached, trimmed) {
		return cached
	}
	shareFields(cached, trimmed)
	return trimmed
}

// startWatch is the reflector's function to start or resume a watch, or to start a streaming list.
func (c *Cache) startWatch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
	isStreamingList := options.SendInitialEvents != nil
	if isStreamingList && c.prefersPlainLists {
		// The check isn't part of tryPlainList, because a failed check must not turn off plain lists.
		if err := c.checkNotAhead(ctx, options.ResourceVersion); err != nil {
			c.awaitEndOfOutage(ctx, err)
			return nil, err
		}
		if listed := c.tryPlainList(ctx); listed {
			return nil, errListedPlainly
		}
	}

	w, err := c.tryWatch(ctx, options)
	if !isStreamingList && utilnet.IsConnectionRefused(err) {
		w, err = c.resumeAfterOutage(ctx, options, err)
	} else {
		c.awaitEndOfOutage(ctx, err)
	}
	if err != nil {
		return nil, err
	}
	return c.filter.watch(ctx, w, options), nil
}

// tryWatch starts a watch, unless its version is ahead of the API server, as after a restore of
// etcd. The API server would accept such a watch and send nothing.
func (c *Cache) tryWatch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
	// The first watch after a list needs no check, because its version comes from that list.
	if !c.justListed.Swap(false) {
		err := c.checkNotAhead(ctx, options.ResourceVersion)
		if options.SendInitialEvents != nil && c.fromWatchCache && apierr.ServerFailed(err) {
			// The reflector would try a plain list at once, and so every node would send that request
			// twice. After a 429 it backs off instead, but doesn't report the error.
			c.watchFailed(ctx, nil, err)
			return nil, apierrors.NewTooManyRequests(err.Error(), 0)
		}
		if err != nil {
			return nil, err
		}
	}
	if options.SendInitialEvents != nil {
		c.selection.beginList()
	}
	w, err := c.watch(ctx, options)
	if options.SendInitialEvents != nil && utilnet.IsConnectionRefused(err) {
		c.watchFailed(ctx, nil, err) // The reflector would retry this without reporting it.
	}
	if err != nil {
		return nil, err
	}

	c.noteGranted()

	// Store w before reading c.distrusted, so that a concurrent distrust either stops w or is seen below.
	// The same goes for a selector that is dropped.
	c.latestWatch.Store(&w)
	if c.selection.needsList() {
		w.Stop()
		return nil, errSelectorDropped
	}
	if options.SendInitialEvents != nil { // A streaming list replaces the content of the cache.
		c.distrusted.Store(false)
	} else if c.distrusted.Load() {
		w.Stop()
		return nil, apierrors.NewResourceExpired("the cache was ahead of the API server") // This causes a new list.
	}
	return w, nil
}
