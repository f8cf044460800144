package segments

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

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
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
}

// Index holds the topology segments of a driver's nodes. A node's segment consists of its labels
// for the topology keys in its CSINode. The methods may be called concurrently, even before Run.
type Index struct {
	cfg Config
	// newKeys signals that labels are needed that the watch of Nodes doesn't keep yet.
	newKeys chan struct{}
	// reads merges concurrent calls of Live for the same node.
	reads      singleflight.Group
	expansions topology.Expansions

	// mu guards the fields below. It is held while handlers run, but not during API requests.
	mu             sync.Mutex
	handlers       []func(added, removed []topology.Segment)
	table          *table
	csiNodesSynced bool
	// synced is set when the initial lists are complete and the handlers have been called for them.
	synced bool
	// watched has the driver's keys whose labels the current watch of Nodes keeps. This map and the
	// next two are replaced, never modified.
	watched map[string]bool
	// wanted has further label keys that requests have needed.
	wanted map[string]bool
	// read has the keys of the last complete list of Nodes. It is nil before the first.
	read map[string]bool
	// listed is closed and replaced after each complete list of Nodes.
	listed chan struct{}
	// own is the only node of an index from NewFixed, and is nil in any other index.
	own *ownNode
	// failed maps a resource to the error of its last request, if that failed.
	failed map[string]error
}

// New checks cfg and returns an index that is empty before Run.
func New(cfg Config) (*Index, error) {
	if cfg.Driver == "" || cfg.Client == nil || cfg.Metadata == nil {
		return nil, errors.New("segments: Driver, Client and Metadata are required")
	}
	return newIndex(cfg), nil
}

func newIndex(cfg Config) *Index {
	return &Index{
		cfg:     cfg,
		newKeys: make(chan struct{}, 1),
		listed:  make(chan struct{}),
		table:   newTable(),
		failed:  map[string]error{},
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
		guard(func() { changed(all, nil) })
	}
}

// guard calls f and recovers from a panic, so that one object or handler doesn't affect the others.
func guard(f func()) {
	loop.GuardFunc(context.Background(), component, f) //nolint:forbidigo // A reflector's store has no context.
}

// change locks the index and calls f, which changes the table. Once the initial lists are complete,
// it passes the added and removed segments to the handlers.
func (x *Index) change(f func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	f()

	registered := x.table.registeredKeys()
	if x.csiNodesSynced && !hasAll(x.watched, registered) {
		x.listAgain()
	}
	if complete := x.csiNodesSynced && hasAll(x.read, registered); !complete && !x.synced {
		return
	}

	added, removed := x.table.takeChanges()
	for _, changed := range x.handlers {
		if len(added)+len(removed) > 0 {
			guard(func() { changed(slices.Clone(added), slices.Clone(removed)) })
		}
	}
	x.synced = true
}

// listAgain makes the watch of Nodes start over with all keys. The caller must hold mu.
func (x *Index) listAgain() {
	select {
	case x.newKeys <- struct{}{}:
	default:
	}
}

// withKeys returns a new set that has these keys too.
func withKeys(set map[string]bool, keys []string) map[string]bool {
	all := make(map[string]bool, len(set)+len(keys))
	maps.Copy(all, set)
	for _, key := range keys {
		all[key] = true
	}
	return all
}

// hasAll reports whether labels has all the keys. It is false for a nil set, even without keys.
func hasAll(labels map[string]bool, keys []string) bool {
	return labels != nil && !slices.ContainsFunc(keys, func(key string) bool { return !labels[key] })
}

// NewFixed returns an index for --node-deployment. It has only one node, whose segment is the
// topology local, or empty if that is nil. The index has already synced, its segment never changes,
// and it must not be run. For any other node, Require returns topology.ErrNodeGone.
func NewFixed(node string, local *csi.Topology) *Index {
	x := newIndex(Config{})
	segment := topology.SegmentOf(local.GetSegments())
	keys := slices.Sorted(maps.Keys(segment.Map()))

	x.own = &ownNode{name: node, segment: segment}
	x.read = withKeys(nil, keys)
	x.watched = x.read
	x.csiNodesSynced = true
	x.change(func() {
		x.table.setNode(node, true, segment)
		x.table.setCSINode(node, true, true, keys)
	})
	return x
}
