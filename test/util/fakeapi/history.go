package fakeapi

import (
	"cmp"
	"slices"
	"strconv"
	"sync"
)

// change is one write. A creation has no object before it.
type change struct {
	resource      string
	before, after Object
	removed       bool
}

// history has all writes in their order. The version of a write is its position, counted from one.
// Its objects and slices never change, so readers share them.
type history struct {
	mu      sync.Mutex
	changes []change
	current map[string][]Object
	wakeUps map[string]chan struct{}
	// oldestWatch and oldestList are the oldest versions that a new watch and an exact list may ask for.
	oldestWatch, oldestList int
}

// ForgetWatchHistory refuses new watches from before now, as an API server does after a restart.
func (t Transport) ForgetWatchHistory() {
	h := t.store.history
	h.mu.Lock()
	defer h.mu.Unlock()
	h.oldestWatch = len(h.changes)
}

// Compact refuses exact lists from before now, as etcd does after a compaction.
func (t Transport) Compact() {
	h := t.store.history
	h.mu.Lock()
	defer h.mu.Unlock()
	h.oldestList = len(h.changes)
}

func (h *history) oldest() (watch, list int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.oldestWatch, h.oldestList
}

func (h *history) version() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.changes)
}

func (h *history) record(resource string, object Object, removed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	c := change{resource: resource, removed: removed}
	if i, found := slices.BinarySearchFunc(h.current[resource], object, byName); found {
		c.before = h.current[resource][i]
	}
	if removed {
		object = c.before // The write that removes the last finalizer is never stored.
	}
	c.after = Clone(object)
	c.after.SetResourceVersion(strconv.Itoa(len(h.changes) + 1))

	h.changes = append(h.changes, c)
	h.current[resource] = c.applyTo(h.current[resource])
	if wakeUp := h.wakeUps[resource]; wakeUp != nil {
		close(wakeUp)
		delete(h.wakeUps, resource)
	}
}

// since returns the changes after a version, and a channel that the resource's next change closes.
func (h *history) since(resource string, version int) ([]change, <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.wakeUps[resource] == nil {
		h.wakeUps[resource] = make(chan struct{})
	}
	return h.changes[min(version, len(h.changes)):], h.wakeUps[resource]
}

// at returns the objects that a resource had at a version.
func (h *history) at(resource string, version int) (objects []Object) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if version == len(h.changes) {
		return h.current[resource]
	}
	for _, c := range h.changes[:version] {
		if c.resource == resource {
			objects = c.applyTo(objects)
		}
	}
	return objects
}

func (c change) applyTo(objects []Object) []Object {
	objects = slices.Clone(objects)
	i, found := slices.BinarySearchFunc(objects, c.after, byName)
	if found {
		objects = slices.Delete(objects, i, i+1)
	}
	if c.removed {
		return objects
	}
	return slices.Insert(objects, i, c.after)
}

func byName(a, b Object) int {
	return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
}
