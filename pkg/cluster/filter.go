package cluster

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
)

// evictedUID marks the event that takes an object out of the cache although it still exists.
// eventHandler passes it to no handler, so none can take it for a deletion. The API server chooses
// all UIDs, so no real object has this one.
const evictedUID types.UID = "evicted-from-cache"

// filter lets a sidecar that runs on every node cache only the PVs and PVCs that its node needs.
// The API server can't select those, so filter drops the others as they are decoded. Handlers still
// get every real deletion, and the change after which an object is no longer needed. An object that
// is needed again comes to them as an addition.
//
// It needs no lock, because the reflector has only one list or watch at a time, and stopping a
// watch waits for its goroutine. A nil filter drops nothing.
type filter struct {
	needs   func(obj runtime.Object) bool
	example runtime.Object

	// held names the objects that have been passed to the informer. Its store lags, so it can't tell.
	held sets.Set[cache.ObjectName]
	// listed names the objects that the current list has passed on. It is nil between lists.
	listed sets.Set[cache.ObjectName]
	// leaving names the held objects that are no longer needed, and are about to be evicted.
	leaving sets.Set[cache.ObjectName]
}

// filterBy makes the cache store only the objects for which needs returns true, or panics.
func (c *Cache) filterBy(example runtime.Object, needs func(obj runtime.Object) bool) {
	c.filter = &filter{
		example: example,
		held:    sets.New[cache.ObjectName](),
		leaving: sets.New[cache.ObjectName](),
		needs: func(obj runtime.Object) bool {
			needed := true
			c.guard(func() { needed = needs(obj) })
			return needed
		},
	}
}

func (f *filter) beginList() {
	if f != nil {
		f.listed = sets.New[cache.ObjectName]()
	}
}

// endList must be called only for a complete list, which replaces the content of the informer.
func (f *filter) endList() {
	if f != nil {
		f.held = f.listed
		f.listed = nil
		f.leaving = f.leaving.Intersection(f.held)
	}
}

// admits reports whether an item belongs in the list. One that the informer has must be in it even
// if it is no longer needed, or it would count as deleted. The next watch evicts it.
func (f *filter) admits(item runtime.Object) bool {
	object, ok := item.(metav1.Object)
	if f == nil || !ok {
		return true
	}
	name := cache.MetaObjectToName(object)
	needed := f.needs(item)
	if !needed && !f.held.Has(name) {
		return false
	}
	f.hold(name, needed)
	return true
}

// hold notes that the informer has received a version of an object.
func (f *filter) hold(name cache.ObjectName, needed bool) {
	if f.listed != nil {
		f.listed.Insert(name)
	} else {
		f.held.Insert(name)
	}
	if needed {
		f.leaving.Delete(name)
	} else {
		f.leaving.Insert(name)
	}
}

// release notes that the informer no longer has an object.
func (f *filter) release(name cache.ObjectName) {
	if f.listed != nil {
		f.listed.Delete(name)
		return
	}
	f.held.Delete(name)
	f.leaving.Delete(name)
}

// stub returns an object that has nothing but this metadata.
func (f *filter) stub(name cache.ObjectName, uid types.UID, version string) runtime.Object {
	stub := f.example.DeepCopyObject()
	object := stub.(metav1.Object) //nolint:forcetypeassert // The example is a PV or a PVC.
	object.SetNamespace(name.Namespace)
	object.SetName(name.Name)
	object.SetUID(uid)
	object.SetResourceVersion(version)
	return stub
}

// watch returns the filtered form of a watch that was started with these options.
func (f *filter) watch(ctx context.Context, source watch.Interface, options metav1.ListOptions) watch.Interface {
	if f == nil {
		return source
	}
	if isStreamingList := options.SendInitialEvents != nil; isStreamingList {
		f.beginList()
	}

	ctx, cancel := context.WithCancel(ctx)
	w := &filteredWatch{filter: f, events: make(chan watch.Event), cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(w.ended)
		defer close(w.events)
		defer source.Stop()
		w.run(ctx, source, options.ResourceVersion)
	}()
	return w
}

// filteredWatch is a watch whose events pass through a filter. It updates the filter only after the
// reflector has received an event, because a watch can be stopped at any time, and the next one
// then brings that event again.
type filteredWatch struct {
	*filter
	// events is unbuffered, so a completed send means that the reflector has the event.
	events chan watch.Event
	cancel context.CancelFunc
	ended  chan struct{}
}

// ResultChan implements watch.Interface.
func (w *filteredWatch) ResultChan() <-chan watch.Event { return w.events }

// Stop implements watch.Interface.
func (w *filteredWatch) Stop() {
	w.cancel()
	<-w.ended
}

// run forwards events until the source or ctx ends. version is the one that the informer has.
func (w *filteredWatch) run(ctx context.Context, source watch.Interface, version string) {
	for w.evict(ctx, version) {
		select {
		case <-ctx.Done():
			return
		case event, open := <-source.ResultChan():
			if !open {
				return
			}
			object, isObject := event.Object.(metav1.Object)
			if !isObject { // It is an error, after which the reflector ends the watch.
				w.send(ctx, event)
				return
			}
			version = object.GetResourceVersion()
			if !w.forward(ctx, event, object) {
				return
			}
		}
	}
}

// forward sends an event, or a bookmark in its place. It returns false if the watch has been stopped.
func (w *filteredWatch) forward(ctx context.Context, event watch.Event, object metav1.Object) bool {
	name := cache.MetaObjectToName(object)
	var onceSent func()
	switch event.Type {
	case watch.Added, watch.Modified:
		if needed := w.needs(event.Object); needed || w.held.Has(name) || w.listed.Has(name) {
			onceSent = func() { w.hold(name, needed) }
		} else {
			// The version must advance all the same, for Informers.CaughtUp and to resume the watch.
			event = watch.Event{Type: watch.Bookmark, Object: w.stub(cache.ObjectName{}, "", object.GetResourceVersion())}
		}
	case watch.Deleted:
		onceSent = func() { w.release(name) }
	case watch.Bookmark:
		if w.listed != nil && object.GetAnnotations()[metav1.InitialEventsAnnotationKey] == "true" {
			onceSent = w.endList
		}
	}

	sent := w.send(ctx, event)
	if sent && onceSent != nil {
		onceSent()
	}
	return sent
}

// evict takes the objects that are no longer needed out of the informer, and returns false if the
// watch has been stopped. Each event carries the version that the informer already has, because a
// watch resumes from the version of its last event.
func (w *filteredWatch) evict(ctx context.Context, version string) bool {
	if w.listed != nil { // An object that a streaming list lacks at its end counts as deleted.
		return true
	}
	for name := range w.leaving {
		if !w.send(ctx, watch.Event{Type: watch.Deleted, Object: w.stub(name, evictedUID, version)}) {
			return false
		}
		w.release(name)
	}
	return true
}

func (w *filteredWatch) send(ctx context.Context, event watch.Event) (sent bool) {
	select {
	case w.events <- event:
		return true
	case <-ctx.Done():
		return false
	}
}
