package topologyinformer

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/singleflight"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// component is the name of the index in the metric of panics.
const component = "segments"

// Config describes an Index. All fields are required.
type Config struct {
	// Driver is the name of the CSI driver.
	Driver string
	// Client gets, lists and watches CSINodes.
	Client kubernetes.Interface
	// Metadata gets, lists and watches Nodes.
	Metadata metadata.Interface
	// NoStreamingLists makes the index send only plain lists; see cluster.Clients.NoStreamingLists.
	NoStreamingLists bool
}

// Index holds the topology segments of a driver's nodes. A node's segment consists of its labels
// for the topology keys in its CSINode. The methods may be called concurrently, even before Run.
type Index struct {
	cfg Config
	// csiNodesPreloaded means that Run doesn't read the CSINodes; see PreloadCSINodes.
	csiNodesPreloaded bool
	// newKeys tells the watch of Nodes to start over, because it must keep the labels of more keys.
	newKeys chan struct{}
	// liveReads merges concurrent calls of Live for the same node.
	liveReads  singleflight.Group
	expansions topology.Expansions

	// mu guards the fields below. It is held while handlers run, but not during API requests.
	mu             sync.Mutex
	handlers       []func(added, removed []topology.Segment)
	table          *table
	csiNodesSynced bool
	// synced is set when the initial lists are complete and the handlers have been called for them.
	synced bool

	// driverKeys are the driver's topology keys whose labels the current watch of Nodes keeps. This
	// map and the next two are replaced, never modified.
	driverKeys map[string]bool
	// extraKeys are further label keys that requests have asked the watch to keep.
	extraKeys map[string]bool
	// listedKeys are the label keys that the last complete list of Nodes kept, or nil before the first.
	listedKeys map[string]bool
	// nextListDone is closed and replaced after each complete list of Nodes.
	nextListDone chan struct{}

	// own is the only node of an index from NewFixed, and is nil in any other index.
	own *ownNode
	// lastErrors maps a resource to the error of its last request, if that request failed.
	lastErrors map[string]error
}

// New checks cfg and returns an index that is empty before Run.
func New(cfg Config) (*Index, error) {
	if cfg.Driver == "" || cfg.Client == nil || cfg.Metadata == nil {
		return nil, errors.New("topologyinformer: Driver, Client and Metadata are required")
	}
	return newIndex(cfg), nil
}

func newIndex(cfg Config) *Index {
	return &Index{
		cfg:          cfg,
		newKeys:      make(chan struct{}, 1),
		nextListDone: make(chan struct{}),
		table:        newTable(),
		lastErrors:   map[string]error{},
	}
}

// HasSynced reports whether the initial lists are complete and all handlers have been called for
// them. It never becomes false again.
func (x *Index) HasSynced() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.synced
}

// Segments returns the segments that at least one node has, sorted, in a new slice. A driver
// without topology keys has the empty segment.
func (x *Index) Segments() []topology.Segment {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.table.list()
}

// AddHandler registers a function that is called for each change of Segments, one call at a time.
// Both lists are sorted, and at least one is not empty. The first call lists all segments as added.
// It happens before AddHandler returns if HasSynced is true, and otherwise before HasSynced becomes
// true. The function must not block or call the index. A call that panics is not repeated.
func (x *Index) AddHandler(changed func(added, removed []topology.Segment)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.handlers = append(x.handlers, changed)
	if all := x.table.list(); x.synced && len(all) > 0 {
		runGuarded(func() { changed(all, nil) })
	}
}

// runGuarded calls f and recovers from a panic, so that one object or handler can't affect the others.
func runGuarded(f func()) {
	loop.GuardFunc(context.Background(), component, f) //nolint:forbidigo // A reflector's store has no context.
}

// change locks the index and calls f, which changes the table. Once the initial lists are complete,
// change also passes the added and removed segments to the handlers.
func (x *Index) change(f func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	f()

	registered := x.table.registeredKeys()
	// If the driver has registered a new topology key, the Nodes must be listed again for that label.
	if x.csiNodesSynced && !hasAll(x.driverKeys, registered) {
		x.requestRelist()
	}
	// The first call of the handlers waits until the labels for all registered keys have been listed.
	if complete := x.csiNodesSynced && hasAll(x.listedKeys, registered); !complete && !x.synced {
		return
	}

	added, removed := x.table.takeChanges()
	for _, changed := range x.handlers {
		if len(added)+len(removed) > 0 {
			runGuarded(func() { changed(slices.Clone(added), slices.Clone(removed)) })
		}
	}
	x.synced = true
}

// requestRelist tells the watch of Nodes to start over with all keys. The caller must hold mu.
func (x *Index) requestRelist() {
	select {
	case x.newKeys <- struct{}{}:
	default: // A signal is already pending.
	}
}

// withKeys returns a new set that has the members of set and the keys.
func withKeys(set map[string]bool, keys []string) map[string]bool {
	all := make(map[string]bool, len(set)+len(keys))
	maps.Copy(all, set)
	for _, key := range keys {
		all[key] = true
	}
	return all
}

// hasAll reports whether set has all the keys. It is false for a nil set, even without keys.
func hasAll(set map[string]bool, keys []string) bool {
	return set != nil && !slices.ContainsFunc(keys, func(key string) bool { return !set[key] })
}

// NewFixed returns an index for --node-deployment. The index has only one node, whose segment is
// local, or is empty if local is nil. The index has already synced, its segment never changes, and it
// must not be run. For any other node, Require returns topology.ErrNodeGone.
func NewFixed(node string, local *csi.Topology) *Index {
	x := newIndex(Config{})
	segment := topology.SegmentOf(local.GetSegments())
	keys := slices.Sorted(maps.Keys(segment.Map()))

	x.own = &ownNode{name: node, segment: segment}
	x.listedKeys = withKeys(nil, keys)
	x.driverKeys = x.listedKeys
	x.csiNodesSynced = true
	x.change(func() { // The Node and its CSINode exist, and the driver is registered.
		x.table.setNode(node, segment)
		x.table.setCSINode(node, csiNodeState{exists: true, registered: true, keys: keys})
	})
	return x
}
