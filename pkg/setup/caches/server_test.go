package caches

import (
	"maps"
	"slices"
	"strconv"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
)

type apiObject interface {
	runtime.Object
	metav1.Object
}

// served is one resource of a fake API server. It has resource versions, and watches that resume from them.
type served[T apiObject] struct {
	// paused keeps out writes while a list is made or a watch starts, so that neither misses one.
	paused sync.Mutex

	mu       sync.Mutex
	objects  map[string]T
	history  []change // Change i has the version i+2.
	watchers []selectingWatcher
	reads    int
}

// change is an event, with the labels that its object had before.
type change struct {
	watch.Event
	earlierLabels labels.Set
}

type selectingWatcher struct {
	*watch.RaceFreeFakeWatcher
	selector labels.Selector
}

// send reports an object that enters or leaves the selector as added or deleted, as an API server does.
func (w selectingWatcher) send(c change) {
	object := c.Object.DeepCopyObject().(apiObject)
	matches := w.selector.Matches(labels.Set(object.GetLabels()))
	switch hasCrossed := c.Type == watch.Modified && matches != w.selector.Matches(c.earlierLabels); {
	case hasCrossed && matches:
		w.Add(object)
	case hasCrossed:
		object.SetLabels(c.earlierLabels)
		w.Delete(object)
	case matches:
		w.Action(c.Type, object)
	}
}

func serve[T apiObject](client *fake.Clientset, resource string, empty T, emptyList runtime.Object, streams bool) *served[T] {
	s := &served[T]{objects: map[string]T{}}
	client.PrependReactor("get", resource, func(action clienttesting.Action) (bool, runtime.Object, error) {
		name := cache.NewObjectName(action.GetNamespace(), action.(clienttesting.GetAction).GetName())
		s.reads++
		if object, exists := s.get(name.String()); exists {
			return true, object, nil
		}
		return true, nil, apierrors.NewNotFound(schema.GroupResource{Resource: resource}, name.Name)
	})
	client.PrependReactor("list", resource, func(action clienttesting.Action) (bool, runtime.Object, error) {
		s.paused.Lock()
		defer s.paused.Unlock()
		list := emptyList.DeepCopyObject()
		list.(metav1.ListInterface).SetResourceVersion(s.version())
		var items []runtime.Object
		if action.(clienttesting.ListActionImpl).ListOptions.FieldSelector == "" { // Otherwise it asks only for the version.
			for _, object := range s.all() {
				items = append(items, object)
			}
		}
		return true, list, meta.SetList(list, items)
	})
	client.PrependWatchReactor(resource, func(action clienttesting.Action) (bool, watch.Interface, error) {
		s.paused.Lock()
		defer s.paused.Unlock()
		request := action.(clienttesting.WatchActionImpl)
		options, watcher := request.ListOptions, selectingWatcher{watch.NewRaceFreeFake(), request.WatchRestrictions.Labels}
		switch {
		case options.SendInitialEvents == nil:
			from, _ := strconv.Atoi(options.ResourceVersion)
			for _, event := range s.since(from) {
				watcher.send(event)
			}
		case !streams:
			return true, nil, apierrors.NewBadRequest("no streaming lists")
		default:
			for _, object := range s.all() {
				watcher.send(change{Type: watch.Added, Object: object})
			}
			end := empty.DeepCopyObject().(T)
			end.SetResourceVersion(s.version())
			end.SetAnnotations(map[string]string{metav1.InitialEventsAnnotationKey: "true"})
			watcher.Action(watch.Bookmark, end)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.watchers = append(s.watchers, watcher)
		return true, watcher, nil
	})
	return s
}

func (s *served[T]) version() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strconv.Itoa(len(s.history) + 1)
}

func (s *served[T]) since(version int) []change {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.history[version-1:])
}

func (s *served[T]) get(key string) (object T, exists bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if object, exists = s.objects[key]; exists {
		object = object.DeepCopyObject().(T)
	}
	return object, exists
}

// all returns copies of the objects, sorted by name.
func (s *served[T]) all() (copies []T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(s.objects)) {
		copies = append(copies, s.objects[key].DeepCopyObject().(T))
	}
	return copies
}

// put creates or replaces an object. One with another UID is deleted first.
func (s *served[T]) put(object T) {
	switch old, exists := s.get(keyOf(object)); {
	case exists && old.GetUID() == object.GetUID():
		s.write(watch.Modified, object)
	case exists:
		s.write(watch.Deleted, old)
		fallthrough
	default:
		s.write(watch.Added, object)
	}
}

func (s *served[T]) delete(key string) {
	if old, exists := s.get(key); exists {
		s.write(watch.Deleted, old)
	}
}

func (s *served[T]) write(kind watch.EventType, object T) {
	s.paused.Lock()
	defer s.paused.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	object = object.DeepCopyObject().(T)
	object.SetResourceVersion(strconv.Itoa(len(s.history) + 2))
	event := change{Type: kind, Object: object}
	if kind == watch.Modified {
		event.earlierLabels = s.objects[keyOf(object)].GetLabels()
	}
	if s.objects[keyOf(object)] = object; kind == watch.Deleted {
		delete(s.objects, keyOf(object))
	}
	s.history = append(s.history, event)
	for _, watcher := range s.watchers {
		watcher.send(event)
	}
}

// interrupt ends all watches. If they have expired, the caches learn of further changes only from a new list.
func (s *served[T]) interrupt(expired bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, watcher := range s.watchers {
		if expired {
			watcher.Error(&apierrors.NewResourceExpired("too old").ErrStatus)
		}
		watcher.Stop()
	}
	s.watchers = nil
}

func keyOf(object metav1.Object) string { return cache.MetaObjectToName(object).String() }
