package fakeapi

import (
	"fmt"
	"strconv"
	"sync"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	clienttesting "k8s.io/client-go/testing"
)

// Store has the objects of a Server. Its methods check no precondition, so that a test can set up any state. Each write
// gives the object a new resource version, and reaches the watches. Arguments and results are copies.
type Store struct {
	// OnChange, if set before the first write, is called during each one. It must not write itself.
	OnChange func(object Object, removed bool)

	mu      sync.Mutex
	tracker clienttesting.ObjectTracker
	writes  map[schema.GroupVersionResource]int
	// history is set only behind a Transport, whose versions are one sequence for all resources.
	history *history
}

// ResourceOf returns the resource of a built-in or snapshot type, and panics for others.
func ResourceOf(object runtime.Object) schema.GroupVersionResource {
	kinds, _, err := servedTypes().ObjectKinds(object)
	if err != nil {
		panic(fmt.Sprintf("fakeapi: %v", err))
	}
	resource, _ := meta.UnsafeGuessKindToResource(kinds[0])
	return resource
}

// Get returns an object, or a NotFound error.
func (s *Store) Get(resource schema.GroupVersionResource, namespace, name string) (Object, error) {
	object, err := s.tracker.Get(resource, namespace, name)
	if err != nil {
		return nil, err
	}
	return asObject(object), nil
}

// Add stores a new object.
func (s *Store) Add(object runtime.Object) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.add(ResourceOf(object), Clone(object))
}

// Update replaces an object. One that is terminating and has no finalizers is removed.
func (s *Store) Update(resource schema.GroupVersionResource, object runtime.Object, namespace string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := Clone(object)
	now.SetNamespace(namespace)
	return s.replace(resource, now)
}

// Delete removes an object whatever its finalizers.
func (s *Store) Delete(resource schema.GroupVersionResource, namespace, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	object, err := s.Get(resource, namespace, name)
	if err != nil {
		return err
	}
	return s.remove(resource, object)
}

func (s *Store) add(resource schema.GroupVersionResource, object Object) error {
	return s.write(resource, object, func() error { return s.tracker.Create(resource, object, object.GetNamespace()) })
}

func (s *Store) replace(resource schema.GroupVersionResource, object Object) error {
	if object.GetDeletionTimestamp() != nil && len(object.GetFinalizers()) == 0 {
		return s.remove(resource, object)
	}
	return s.write(resource, object, func() error { return s.tracker.Update(resource, object, object.GetNamespace()) })
}

func (s *Store) write(resource schema.GroupVersionResource, object Object, save func() error) error {
	// The versions agree with those of the tracker's lists, which count for each resource and are 1 before any write.
	const first = 2
	object.SetResourceVersion(strconv.Itoa(first + s.writes[resource]))
	if s.history != nil {
		object.SetResourceVersion(strconv.Itoa(s.history.version() + 1))
	}
	if err := save(); err != nil {
		return err
	}
	s.writes[resource]++
	s.notify(resource, object, false)
	return nil
}

func (s *Store) remove(resource schema.GroupVersionResource, object Object) error {
	if err := s.tracker.Delete(resource, object.GetNamespace(), object.GetName()); err != nil {
		return err
	}
	s.writes[resource]++ // As in etcd, a deletion takes a version of its own.
	s.notify(resource, object, true)
	return nil
}

func (s *Store) notify(resource schema.GroupVersionResource, object Object, removed bool) {
	if s.history != nil {
		s.history.record(resource.Resource, object, removed)
	}
	if s.OnChange != nil {
		s.OnChange(Clone(object), removed)
	}
}
