package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
)

// DriverNodes lists the nodes on which a driver is registered, from their CSINodes. The watch starts with the first call
// of Ready or Nodes, because in node deployment most instances never need it. Its methods may be called concurrently.
type DriverNodes struct {
	driver string
	cache  *Cache
	once   sync.Once
	needed chan struct{} // closed by the first call
	until  time.Time     // the end of the wait for the first list; set before needed is closed
}

const (
	indexDriver = "driver"
	// csiNodesTimeout is how long the first list of CSINodes may take.
	csiNodesTimeout = 5 * time.Second
)

// NewDriverNodes returns the DriverNodes of a driver; Run must be called for it.
func NewDriverNodes(client kubernetes.Interface, driver string) (*DriverNodes, error) {
	has := func(node *storagev1.CSINode) bool {
		return slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver })
	}
	c, err := newTypedCache(client.StorageV1().CSINodes(), CacheConfig{
		Name: "csinodes.storage.k8s.io", Example: &storagev1.CSINode{}, Client: client, FromWatchCache: true,
		Trim: func(obj any) (any, error) {
			node, ok := obj.(*storagev1.CSINode)
			if !ok {
				return obj, nil
			}
			kept := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: node.Name, UID: node.UID, ResourceVersion: node.ResourceVersion}}
			if has(node) {
				kept.Spec.Drivers = []storagev1.CSINodeDriver{{Name: driver}}
			}
			return kept, nil
		},
		Indexers: cache.Indexers{indexDriver: func(obj any) ([]string, error) {
			if node, ok := obj.(*storagev1.CSINode); ok && has(node) {
				return []string{driver}, nil
			}
			return nil, nil
		}},
	})
	if err != nil {
		return nil, err
	}
	return &DriverNodes{driver: driver, cache: c, needed: make(chan struct{})}, nil
}

// Run waits for the first call of Ready or Nodes, and then watches until ctx ends.
func (n *DriverNodes) Run(ctx context.Context) {
	select {
	case <-n.needed:
		n.cache.RunWithContext(ctx)
	case <-ctx.Done():
	}
}

// Ready reports whether the nodes are known, or cannot be read. It becomes true at most five seconds after the first call.
func (n *DriverNodes) Ready() bool {
	n.once.Do(func() {
		n.until = time.Now().Add(csiNodesTimeout)
		close(n.needed)
	})
	return n.cache.HasSynced() || n.cache.LastError() != nil || !time.Now().Before(n.until)
}

// Nodes returns the names of the nodes with the driver, in no order; nil while they are not known.
func (n *DriverNodes) Nodes() []string {
	if !n.Ready() || !n.cache.HasSynced() {
		return nil
	}
	names, _ := n.cache.GetIndexer().IndexKeys(indexDriver, n.driver) // fails only for an index that does not exist
	return names
}
