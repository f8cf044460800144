package cluster

import (
	"context"
	"errors"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/pager"
)

// listInPages fills the cache from an API server without streaming lists. It trims each page before it asks for the
// next, so that the whole list is never in memory. The list is a consistent read, whatever version the reflector asks
// for: with the version "0" the API server ignores the size of a page.
func (c *Cache) listInPages(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
	if err := c.checkNotAhead(ctx, options.ResourceVersion); err != nil {
		return nil, err
	}
	pages := pager.ListPager{PageSize: pageSize, PageFn: c.trimmedPage}
	list, _, err := pages.List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	c.granted()
	c.justListed.Store(true)
	return list, nil
}

// trimmedPage returns one page, with items of the type *trimmedItem.
func (c *Cache) trimmedPage(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
	page, err := c.list(ctx, options)
	if err != nil {
		return nil, err
	}
	position, err := meta.ListAccessor(page)
	if err != nil {
		return nil, err
	}
	trimmed := &internalversion.List{
		ListMeta: metav1.ListMeta{ResourceVersion: position.GetResourceVersion(), Continue: position.GetContinue()},
	}
	err = meta.EachListItemWithAlloc(page, func(item runtime.Object) error {
		stored, err := c.trim(item)
		trimmed.Items = append(trimmed.Items, &trimmedItem{stored: stored})
		return err
	})
	return trimmed, err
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
			return nil, relistAfterOutage(options, err)
		}
	}
	w, err := c.watch(ctx, options)
	if options.SendInitialEvents != nil && utilnet.IsConnectionRefused(err) {
		c.watchFailed(ctx, nil, err) // the reflector retries a streaming list without telling
	}
	if err != nil {
		return nil, relistAfterOutage(options, err)
	}
	c.granted()
	return w, nil
}

// relistAfterOutage hides a refused connection from the reflector, so that it lists again and does not resume the
// watch. etcd may be restored during the outage, and reach the version of the watch again with other changes.
func relistAfterOutage(options metav1.ListOptions, err error) error {
	if options.SendInitialEvents == nil && utilnet.IsConnectionRefused(err) {
		return errors.New(err.Error())
	}
	return err
}
