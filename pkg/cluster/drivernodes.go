package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/cache"
)

// DriverNodes lists the nodes on which a CSI driver is registered, according to their CSINodes. The
// watch starts with the first call of Ready or Nodes, because with --node-deployment most instances
// never need it. It is safe for concurrent use.
type DriverNodes struct {
	driver string
	cache  *Cache

	startOnce sync.Once
	// needed is closed by the first call of Ready or Nodes.
	needed chan struct{}
	// waitDeadline is when Ready stops waiting for the first list. It is set before needed is closed.
	waitDeadline time.Time
}

const (
	indexDriver = "driver"
	// csiNodesTimeout is how long the first list of CSINodes may take.
	csiNodesTimeout = 5 * time.Second
)

// NewDriverNodes returns the DriverNodes of a driver. The caller must also call Run.
func NewDriverNodes(clients *Clients, driver string) (*DriverNodes, error) {
	hasDriver := func(node *storagev1.CSINode) bool {
		return slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver })
	}
	c, err := NewCache(CacheConfig{
		Name:             "csinodes.storage.k8s.io",
		Example:          &storagev1.CSINode{},
		Client:           clients.Core,
		NoStreamingLists: clients.NoStreamingLists,
		FromWatchCache:   true,
		Trim: func(obj any) (any, error) {
			node, ok := obj.(*storagev1.CSINode)
			if !ok {
				return obj, nil
			}
			kept := &storagev1.CSINode{Name: node.Name, UID: node.UID, ResourceVersion: node.ResourceVersion}
			if hasDriver(node) {
				kept.Spec.Drivers = []storagev1.CSINodeDriver{{Name: driver}}
			}
			return kept, nil
		},
		Indexers: cache.Indexers{indexDriver: func(obj any) ([]string, error) {
			if node, ok := obj.(*storagev1.CSINode); ok && hasDriver(node) {
				return []string{driver}, nil
			}
			return nil, nil
		}},
	}.from(clients.Core.StorageV1().CSINodes()))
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

// Ready reports whether callers should stop waiting for the list of nodes, because it has arrived, it
// can't be read, or five seconds have passed since the first call. The first call starts the watch.
func (n *DriverNodes) Ready() bool {
	n.startOnce.Do(func() {
		n.waitDeadline = time.Now().Add(csiNodesTimeout)
		close(n.needed)
	})
	return n.cache.HasSynced() || n.cache.LastError() != nil || !time.Now().Before(n.waitDeadline)
}

// Nodes returns the names of the nodes that have the driver, in no order, or nil while they are unknown.
func (n *DriverNodes) Nodes() []string {
	if !n.Ready() || !n.cache.HasSynced() {
		return nil
	}
	names, _ := n.cache.GetIndexer().IndexKeys(indexDriver, n.driver) // It fails only for an unknown index.
	return names
}
