package topologyinformer

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// liveTimeout limits how long it may take to read a Node and its CSINode from the API server. That
// includes the wait for the client's rate limiter, which is long if many nodes are gone.
const liveTimeout = 30 * time.Second

// listErrorInterval is the shortest time between two log lines about a list that keeps failing.
const listErrorInterval = 30 * time.Second

// Run keeps the index current by watching Nodes and CSINodes. It returns soon after ctx ends, even
// if a reflector is still running (see loop.RunUntil). It must be called only once.
func (x *Index) Run(ctx context.Context) {
	logger := klog.FromContext(ctx)
	reflector := cache.NewReflectorWithOptions(
		x.listerWatcher("csinodes", x.cfg.Client.StorageV1().CSINodes(), x.cfg.Client),
		&storagev1.CSINode{}, x.csiNodeStore(), cache.ReflectorOptions{Logger: &logger, Name: "csinodes"})
	var running sync.WaitGroup
	if !x.csiNodesPreloaded {
		running.Go(func() { loop.RunUntil(ctx, reflector.RunWithContext) })
	}
	running.Go(func() { loop.RunUntil(ctx, x.watchNodes) })
	running.Wait()
}

// PreloadCSINodes takes the place of the list and the watch of CSINodes, for a command that has just
// listed them. Call it before Run.
func (x *Index) PreloadCSINodes(csiNodes iter.Seq[*storagev1.CSINode]) error {
	var list []any
	for csiNode := range csiNodes {
		list = append(list, csiNode)
	}
	x.csiNodesPreloaded = true
	return x.csiNodeStore().Replace(list, "")
}

// watchNodes watches Nodes. It keeps only the labels that are topology keys of the driver, or that a
// request has needed. Whenever another key is needed, which is rare, it lists the Nodes again.
func (x *Index) watchNodes(ctx context.Context) {
	logger := klog.FromContext(ctx)
	x.waitForNewKeys(ctx) // The driver's keys are unknown until the CSINodes have been listed.
	for ctx.Err() == nil {
		keys := x.takeKeysToWatch()
		logger.V(2).Info("Reading the topology labels of all nodes", "keys", slices.Sorted(maps.Keys(keys)))
		reflector := cache.NewReflectorWithOptions(
			x.listerWatcher("nodes", x.cfg.Metadata.Resource(nodesResource), x.cfg.Metadata),
			&metav1.PartialObjectMetadata{}, x.nodeStore(keys), cache.ReflectorOptions{Logger: &logger, Name: "nodes"})

		watchCtx, stopWatch := context.WithCancel(ctx)
		var running sync.WaitGroup
		running.Go(func() { loop.Restart(watchCtx, component, reflector.RunWithContext) })
		x.waitForNewKeys(ctx)
		stopWatch()
		running.Wait()
	}
}

// waitForNewKeys blocks until the watch of Nodes is asked to keep more labels, or until ctx ends.
func (x *Index) waitForNewKeys(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-x.newKeys:
	}
}

// takeKeysToWatch updates x.driverKeys, and returns all label keys that the next watch must keep.
func (x *Index) takeKeysToWatch() map[string]bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.driverKeys = withKeys(x.driverKeys, x.table.registeredKeys())
	select {
	case <-x.newKeys: // The next watch covers a signal that is still pending.
	default:
	}
	return withKeys(x.driverKeys, slices.Collect(maps.Keys(x.extraKeys)))
}

// Live gets a node's CSINode from the API server and, if it exists, the Node. Either may be missing.
func (x *Index) Live(ctx context.Context, node string) (topology.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, liveTimeout)
	defer cancel()

	var m topology.Member
	csiNode, err := x.cfg.Client.StorageV1().CSINodes().Get(ctx, node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return m, nil
	}
	if err != nil {
		return m, fmt.Errorf("read CSINode %q: %w", node, err)
	}
	entry := x.driverEntry(csiNode)
	m.CSINodeExists = true
	m.Registered = entry != nil
	m.Keys = topology.KeySet(keysOf(entry))

	nodeMeta, err := x.cfg.Metadata.Resource(nodesResource).Get(ctx, node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return m, nil
	}
	if err != nil {
		return m, fmt.Errorf("read node %q: %w", node, err)
	}

	x.mu.Lock()
	driverKeys := x.driverKeys
	extraKeys := x.extraKeys
	x.mu.Unlock()
	m.NodeExists = true
	m.Labels = topology.Restrict(nodeMeta.Labels, func(key string) bool {
		return driverKeys[key] || extraKeys[key] || slices.Contains(m.Keys, key)
	})
	return m, nil
}

var nodesResource = corev1.SchemeGroupVersion.WithResource("nodes")

// reader is the client of one resource.
type reader[L runtime.Object] interface {
	List(ctx context.Context, options metav1.ListOptions) (L, error)
	Watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error)
}

// listerWatcher returns the reflector's source for a resource. It records errors for LastError, and
// waits out an outage of the API server. clientset is the clientset that client comes from.
func (x *Index) listerWatcher[L runtime.Object](resource string, client reader[L], clientset any) cache.ListerWatcher {
	record := func(err error) { x.recordError(resource, err) }
	return cluster.ReflectorSource(&cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			list, err := client.List(ctx, options)
			record(err)

			var loggedAt time.Time
			cluster.AwaitAccess(ctx, err, client.List, func(err error) {
				record(err)
				// The reflector logs the error only after this wait, which may last until an admin acts.
				if time.Since(loggedAt) >= listErrorInterval {
					loggedAt = time.Now()
					klog.FromContext(ctx).Error(err, "List failed, retrying", "resource", resource)
				}
			})
			return list, err
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			w, err := client.Watch(ctx, options)
			if err != nil && ctx.Err() != nil {
				return watch.NewEmptyWatch(), nil //nolint:nilerr // The reflector would log its own end as a failure.
			}
			record(err)
			cluster.AwaitServer(ctx, err, client.List, record)
			return w, err
		},
	}, clientset, x.cfg.NoStreamingLists)
}

// recordError stores the error of the last request for a resource, which may be nil.
func (x *Index) recordError(resource string, err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if err == nil {
		delete(x.lastErrors, resource)
	} else {
		x.lastErrors[resource] = err
	}
}

// LastError returns the error of the last request for CSINodes or for Nodes, or nil if neither failed.
func (x *Index) LastError() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if err := x.lastErrors["csinodes"]; err != nil {
		return err
	}
	return x.lastErrors["nodes"]
}
