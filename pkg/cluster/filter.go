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

// evictedUID marks the Deleted event that evicts an object, which means that the object leaves the
// cache although it still exists. eventHandler drops this event, so that no handler mistakes it for
// a deletion. The API server chooses all UIDs, so no real object has this UID.
const evictedUID types.UID = "evicted-from-cache"

// filter lets a sidecar that runs on every node cache only the PVs and PVCs that its node needs. The
// API server can't select those objects, so filter drops the others as they are decoded. Handlers
// still get every real deletion, and the change that makes an object unneeded. If the object is
// needed again later, handlers get it as an addition.
//
// A filter needs no lock, because client-go's reflector runs only one list or watch at a time, and
// stopping a watch waits for its goroutine. A nil filter is valid, and drops nothing.
type filter struct {
	needs   func(obj runtime.Object) bool
	example runtime.Object
	// selection is that of the cache, and may be nil.
	selection *selection

	// held names the objects that have been passed to the informer. The informer's store can't
	// answer that question, because it is updated later.
	held sets.Set[cache.ObjectName]
	// listed names the objects that the current list has passed on. It is nil between lists.
	listed sets.Set[cache.ObjectName]
	// toEvict names the held objects that are no longer needed, and are about to be evicted.
	toEvict sets.Set[cache.ObjectName]
}

// filterBy makes the cache store only the objects for which needs returns true. If needs panics, the
// object is stored.
func (c *Cache) filterBy(example runtime.Object, needs func(obj runtime.Object) bool) {
	c.filter = &filter{
		example: example,
		held:    sets.New[cache.ObjectName](),
		toEvict: sets.New[cache.ObjectName](),
		needs: func(obj runtime.Object) bool {
			needed := true
			c.callGuarded(func() { needed = needs(obj) })
			return needed
		},
	}
}

func (f *filter) beginList() {
	if f != nil {
		f.listed = sets.New[cache.ObjectName]()
	}
}

// acceptList reports whether the current list, which is complete, may replace the informer's content.
func (f *filter) acceptList() bool { return f == nil || f.selection.acceptList(f.held, f.listed) }

// endList must be called only for a complete list, which replaces the content of the informer.
func (f *filter) endList() {
	if f != nil {
		f.held = f.listed
		f.listed = nil
		f.toEvict = f.toEvict.Intersection(f.held)
	}
}

// admit reports whether an item belongs in the current list, and if so records it as listed. An
// object that the informer already has must stay in the list even if it is no longer needed, or the
// informer would report it as deleted. The next watch evicts that object.
func (f *filter) admit(item runtime.Object) bool {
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

// hold records that the informer has received an object. An unneeded object is marked for eviction.
func (f *filter) hold(name cache.ObjectName, needed bool) {
	if f.listed != nil {
		f.listed.Insert(name)
	} else {
		f.held.Insert(name)
	}
	if needed {
		f.toEvict.Delete(name)
	} else {
		f.toEvict.Insert(name)
	}
}

// release notes that the informer no longer has an object.
func (f *filter) release(name cache.ObjectName) {
	if f.listed != nil {
		f.listed.Delete(name)
		return
	}
	f.held.Delete(name)
	f.toEvict.Delete(name)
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
// reflector has received an event. A watch can be stopped at any time, and the next watch then
// delivers the unreceived event again.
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

// run forwards events until the source or ctx ends, and evicts unneeded objects between events.
// version is the resource version that the informer has.
func (w *filteredWatch) run(ctx context.Context, source watch.Interface, version string) {
	for w.evictUnneeded(ctx, version) {
		select {
		case <-ctx.Done():
			return
		case event, open := <-source.ResultChan():
			if !open {
				return
			}
			object, isObject := event.Object.(metav1.Object)
			if !isObject { // The event is an error, after which the reflector ends the watch.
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

// forward sends an event to the reflector. It returns false if the watch has been stopped, or must end
// because the event can't be trusted.
func (w *filteredWatch) forward(ctx context.Context, event watch.Event, object metav1.Object) bool {
	name := cache.MetaObjectToName(object)
	var onceSent func()
	switch event.Type {
	case watch.Added, watch.Modified:
		if needed := w.needs(event.Object); needed || w.held.Has(name) || w.listed.Has(name) {
			onceSent = func() { w.hold(name, needed) }
		} else {
			// The object is dropped. A bookmark replaces the event, because the cache's resource
			// version must still advance, for Informers.CaughtUp and to resume the watch.
			event = watch.Event{Type: watch.Bookmark, Object: w.stub(cache.ObjectName{}, "", object.GetResourceVersion())}
		}
	case watch.Deleted:
		if w.selection.mayHide(event.Object) {
			return false
		}
		onceSent = func() { w.release(name) }
	case watch.Bookmark:
		if w.listed != nil && object.GetAnnotations()[metav1.InitialEventsAnnotationKey] == "true" {
			// This bookmark ends a streaming list.
			if !w.acceptList() {
				return false
			}
			onceSent = w.endList
		}
	}

	sent := w.send(ctx, event)
	if sent && onceSent != nil {
		onceSent()
	}
	return sent
}

// evictUnneeded takes the objects that are no longer needed out of the informer, and returns false
// if the watch has been stopped. Each event carries the version that the informer already has,
// because a watch resumes from the version of its last event.
func (w *filteredWatch) evictUnneeded(ctx context.Context, version string) bool {
	// Evictions wait for the end of a streaming list, because the informer reports an object as
	// deleted if the complete list lacks it.
	if w.listed != nil {
		return true
	}
	for name := range w.toEvict {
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
