package topologyinformer

import (
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// objectStore is the store into which a client-go reflector writes Nodes or CSINodes. Instead of
// keeping the objects, it copies their topology to the index's table. All function fields except trim
// are called with the index locked. If set panics for an object, that object is skipped.
type objectStore[T metav1.Object] struct {
	index *Index
	// set adds or updates an object in the table.
	set func(T)
	// unset removes an object from the table.
	unset func(name string)
	// exists reports whether the table has an object of this kind for the node.
	exists func(record) bool
	// afterList is called after a complete list.
	afterList func()
	// trim copies only the fields that set reads. The reflector calls it while it streams a list.
	trim func(T) any
}

var _ cache.TransformingStore = objectStore[*storagev1.CSINode]{}

// Add adds or updates an object.
func (s objectStore[T]) Add(obj any) error {
	if object, ok := obj.(T); ok {
		runGuarded(func() { s.index.change(func() { s.set(object) }) })
	}
	return nil
}

// Update does the same as Add.
func (s objectStore[T]) Update(obj any) error { return s.Add(obj) }

// Delete removes an object.
func (s objectStore[T]) Delete(obj any) error {
	if object, ok := obj.(T); ok {
		runGuarded(func() { s.index.change(func() { s.unset(object.GetName()) }) })
	}
	return nil
}

// Replace adds or updates all objects of a list and removes the others.
func (s objectStore[T]) Replace(list []any, _ string) error {
	s.index.change(func() {
		names := map[string]bool{}
		for _, obj := range list {
			if object, ok := obj.(T); ok {
				runGuarded(func() {
					names[object.GetName()] = true
					s.set(object)
				})
			}
		}

		for name, node := range s.index.table.nodes {
			if s.exists(node) && !names[name] {
				s.unset(name)
			}
		}
		s.afterList()
	})
	return nil
}

// Resync does nothing.
func (s objectStore[T]) Resync() error { return nil }

// Transformer returns the function that trims an object.
func (s objectStore[T]) Transformer() cache.TransformFunc {
	return func(obj any) (any, error) {
		if object, ok := obj.(T); ok {
			return s.trim(object), nil
		}
		return obj, nil
	}
}

// nodeStore returns the store for Nodes, which reads only the labels with these keys.
func (x *Index) nodeStore(keys map[string]bool) cache.TransformingStore {
	isKept := func(key string) bool { return keys[key] }
	return objectStore[*metav1.PartialObjectMetadata]{
		index: x,
		set: func(n *metav1.PartialObjectMetadata) {
			x.table.setNode(n.Name, topology.Restrict(n.Labels, isKept))
		},
		unset:  func(name string) { x.table.removeNode(name) },
		exists: func(n record) bool { return n.nodeExists },
		afterList: func() {
			close(x.nextListDone) // This wakes the requests that wait for labels.
			x.listedKeys = keys
			x.nextListDone = make(chan struct{})
		},
		trim: func(n *metav1.PartialObjectMetadata) any {
			return &metav1.PartialObjectMetadata{
				TypeMeta:        n.TypeMeta,
				Name:            n.Name,
				ResourceVersion: n.ResourceVersion,
				Labels:          topology.Restrict(n.Labels, isKept).Map(),
			}
		},
	}
}

// csiNodeStore returns the store for CSINodes, which reads only the driver's entry.
func (x *Index) csiNodeStore() cache.TransformingStore {
	return objectStore[*storagev1.CSINode]{
		index: x,
		set: func(n *storagev1.CSINode) {
			entry := x.driverEntry(n)
			x.table.setCSINode(n.Name, csiNodeState{
				exists:     true,
				registered: entry != nil,
				keys:       topology.KeySet(keysOf(entry)),
			})
		},
		unset:     func(name string) { x.table.setCSINode(name, csiNodeState{}) },
		exists:    func(n record) bool { return n.csiNodeExists },
		afterList: func() { x.csiNodesSynced = true },
		trim: func(n *storagev1.CSINode) any {
			trimmed := &storagev1.CSINode{
				TypeMeta:        n.TypeMeta,
				Name:            n.Name,
				ResourceVersion: n.ResourceVersion,
			}
			if entry := x.driverEntry(n); entry != nil {
				trimmed.Spec.Drivers = []storagev1.CSINodeDriver{{Name: entry.Name, TopologyKeys: entry.TopologyKeys}}
			}
			return trimmed
		},
	}
}

// driverEntry returns the driver's entry in a CSINode, or nil if the driver is not registered there.
func (x *Index) driverEntry(n *storagev1.CSINode) *storagev1.CSINodeDriver {
	for i := range n.Spec.Drivers {
		if n.Spec.Drivers[i].Name == x.cfg.Driver {
			return &n.Spec.Drivers[i]
		}
	}
	return nil
}

func keysOf(entry *storagev1.CSINodeDriver) []string {
	if entry == nil {
		return nil
	}
	return entry.TopologyKeys
}
