package cluster

import (
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
)

// AddEventHandler differs from that of the informer in two ways. If an object was deleted and recreated while the watch was
// interrupted, the handler gets a deletion and an addition instead of an update. And panics of the handler are recovered; see
// loop.Guard.
func (c *Cache) AddEventHandler(handler cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	return c.SharedIndexInformer.AddEventHandler(&eventHandler{c, handler})
}

type eventHandler struct {
	cache *Cache
	next  cache.ResourceEventHandler
}

var _ cache.ResourceEventHandler = (*eventHandler)(nil)

// OnAdd calls the handler.
func (h *eventHandler) OnAdd(obj any, isInInitialList bool) {
	h.cache.guard(func() { h.next.OnAdd(obj, isInInitialList) })
}

// OnUpdate calls OnUpdate of the handler, or OnDelete and OnAdd if the object was recreated.
func (h *eventHandler) OnUpdate(before, after any) {
	if before == after || identity(before) == identity(after) {
		h.cache.guard(func() { h.next.OnUpdate(before, after) })
		return
	}
	h.OnDelete(before)
	h.OnAdd(after, false)
}

// OnDelete calls the handler.
func (h *eventHandler) OnDelete(obj any) {
	h.cache.guard(func() { h.next.OnDelete(obj) })
}

// identity returns the UID of an object, "" if it has none.
func identity(obj any) types.UID {
	if short, ok := obj.(*shortClaim); ok {
		return types.UID(short.uid) // GetObjectMeta would allocate
	}
	object, err := meta.Accessor(obj)
	if err != nil {
		return ""
	}
	return object.GetUID()
}
