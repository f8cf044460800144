package segments

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

// table holds the topology of every Node and CSINode, and the segments, such as zones, that follow
// from them. It also caches lists of terms, which are the segments in the form that a CreateVolume
// request needs. It is not safe for concurrent use.
type table struct {
	// nodes maps the names of Nodes and CSINodes to their records.
	nodes map[string]record
	// sets holds the sets of topology keys that the driver registered, by setID.
	sets map[string]*keySet
	// segments counts the nodes of each segment.
	segments map[topology.Segment]int
	// changed holds the segments that were added (true) or removed (false) since takeChanges.
	changed map[topology.Segment]bool
	// version counts the changes of nodes, so that an outdated termList can be recognized.
	version int
	// all has a term for each segment.
	all termList
	// admitted holds recent results of admittedTerms.
	admitted []*admittedList
}

// admittedList has the terms of the nodes whose labels satisfy allowed.
type admittedList struct {
	keys    []string
	allowed []corev1.TopologySelectorTerm
	terms   termList
}

// maxAdmitted is how many lists table.admitted keeps.
const maxAdmitted = 16

// record is what is known of the Node and the CSINode of one name.
type record struct {
	nodeExists    bool
	csiNodeExists bool
	// registered reports that the CSINode lists the driver.
	registered bool
	// labels are the topology labels of the Node.
	labels topology.Segment
	// set holds the keys that the driver registered. It is nil if there are none.
	set *keySet
}

// keySet is a sorted set of topology keys that the driver registered on some node.
type keySet struct {
	keys []string
	// csiNodes is the number of CSINodes with exactly these keys.
	csiNodes int
	terms    termList
}

// termList is a cached list of terms, with the version of the table that it was computed from.
type termList struct {
	terms   *topology.Terms
	version int
}

func newTable() *table {
	return &table{
		nodes:    map[string]record{},
		sets:     map[string]*keySet{},
		segments: map[topology.Segment]int{},
		changed:  map[topology.Segment]bool{},
	}
}

// setNode stores the topology labels of a Node. exists is false if the Node was deleted.
func (t *table) setNode(name string, exists bool, labels topology.Segment) {
	node := t.nodes[name]
	node.nodeExists = exists
	node.labels = labels
	t.put(name, node)
}

// setCSINode stores the driver's registration in a CSINode. exists is false if the CSINode was
// deleted. keys must be sorted and unique, as topology.KeySet returns them.
func (t *table) setCSINode(name string, exists, registered bool, keys []string) {
	node := t.nodes[name]
	old := node.set
	node.csiNodeExists = exists
	node.registered = registered
	node.set = nil
	if len(keys) > 0 {
		id := setID(keys)
		if t.sets[id] == nil {
			t.sets[id] = &keySet{keys: keys}
		}
		node.set = t.sets[id]
		node.set.csiNodes++
	}
	t.put(name, node)

	if old != nil {
		if old.csiNodes--; old.csiNodes == 0 {
			delete(t.sets, setID(old.keys))
		}
	}
}

func setID(keys []string) string { return strings.Join(keys, "\x00") }

// put replaces the record of a node and updates the segments.
func (t *table) put(name string, node record) {
	before := t.nodes[name]
	if node == before {
		return
	}

	t.version++
	if segment, ok := node.member().Segment(); ok {
		if t.segments[segment]++; t.segments[segment] == 1 {
			t.recordChange(segment, true)
		}
	}
	if segment, ok := before.member().Segment(); ok {
		if t.segments[segment]--; t.segments[segment] == 0 {
			delete(t.segments, segment)
			t.recordChange(segment, false)
		}
	}

	if node == (record{}) {
		delete(t.nodes, name)
		return
	}
	t.nodes[name] = node
}

// recordChange records that a segment was added or removed. Opposite changes cancel each other.
func (t *table) recordChange(s topology.Segment, added bool) {
	if _, ok := t.changed[s]; ok {
		delete(t.changed, s)
		return
	}
	t.changed[s] = added
}

// takeChanges returns the segments that were added and removed since the last call, sorted.
func (t *table) takeChanges() (added, removed []topology.Segment) {
	for s, isNew := range t.changed {
		if isNew {
			added = append(added, s)
		} else {
			removed = append(removed, s)
		}
	}
	clear(t.changed)
	slices.SortFunc(added, topology.Compare)
	slices.SortFunc(removed, topology.Compare)
	return added, removed
}

// list returns the segments, sorted, in a new slice.
func (t *table) list() []topology.Segment {
	return slices.SortedFunc(maps.Keys(t.segments), topology.Compare)
}

// registeredKeys returns the keys that the driver registered on any node, sorted, in a new slice.
func (t *table) registeredKeys() []string {
	var keys []string
	for _, set := range t.sets {
		keys = append(keys, set.keys...)
	}
	return topology.KeySet(keys)
}

// allTerms returns the segments of all nodes as terms.
func (t *table) allTerms() *topology.Terms {
	list := &t.all
	if len(t.sets) == 1 {
		for _, set := range t.sets {
			list = &set.terms // Share the list with the claims that have a selected node.
		}
	}
	return t.update(list, func() map[topology.Segment]int { return t.segments })
}

// termsOf returns the terms of the nodes where the driver registered all these keys, reduced to them.
func (t *table) termsOf(keys []string) *topology.Terms {
	set, ok := t.sets[setID(keys)]
	if !ok {
		set = &keySet{} // No CSINode has exactly these keys, so the list is not cached.
	}
	return t.update(&set.terms, func() map[topology.Segment]int {
		if ok && len(t.sets) == 1 {
			return t.segments
		}
		return t.project(keys, func(topology.Segment) bool { return true })
	})
}

// admittedTerms is like termsOf, but only for the nodes whose labels satisfy the allowedTopologies
// of a class. The content of allowed must never change.
func (t *table) admittedTerms(keys []string, allowed []corev1.TopologySelectorTerm) *topology.Terms {
	at := slices.IndexFunc(t.admitted, func(l *admittedList) bool {
		return slices.Equal(l.keys, keys) && reflect.DeepEqual(l.allowed, allowed)
	})
	if at < 0 {
		at = 0
		t.admitted = slices.Insert(t.admitted[:min(len(t.admitted), maxAdmitted-1)], at,
			&admittedList{keys: keys, allowed: allowed})
	}
	return t.update(&t.admitted[at].terms, func() map[topology.Segment]int {
		return t.project(keys, func(labels topology.Segment) bool { return labels.AllowedBy(allowed) })
	})
}

// project reduces the labels of nodes to these keys, and counts the nodes of each resulting
// segment. It skips nodes that aren't selected, or where the driver didn't register all the keys.
func (t *table) project(keys []string, selected func(labels topology.Segment) bool) map[topology.Segment]int {
	found := map[topology.Segment]int{}
	for _, node := range t.nodes {
		if node.set == nil || !containsAll(node.set.keys, keys) || !selected(node.labels) {
			continue
		}
		if term, ok := node.labels.Project(keys); ok {
			found[term]++
		}
	}
	return found
}

// keyless reports whether the driver is registered on some node, and has topology keys on none.
func (t *table) keyless() bool { return len(t.sets) == 0 && t.segments[topology.Segment{}] > 0 }

// update recomputes an outdated list and returns its Terms, which are the same object if no term was
// added or removed. A new object shares the other terms with the old one, which requests still hold.
func (t *table) update(l *termList, terms func() map[topology.Segment]int) *topology.Terms {
	if l.terms != nil && l.version == t.version {
		return l.terms
	}

	found := terms()
	old := l.terms.Segments()
	removed := false
	known := make(map[topology.Segment]bool, len(old)+1)
	known[topology.Segment{}] = true // The empty segment is never a term.
	for _, s := range old {
		known[s] = true
		removed = removed || found[s] == 0
	}
	var added []topology.Segment
	for s := range found {
		if !known[s] {
			added = append(added, s)
		}
	}

	if l.terms == nil || removed || len(added) > 0 {
		l.terms = l.terms.Update(func(s topology.Segment) bool { return found[s] == 0 }, added)
	}
	l.version = t.version
	return l.terms
}

func (n record) member() topology.Member {
	m := topology.Member{
		NodeExists:    n.nodeExists,
		CSINodeExists: n.csiNodeExists,
		Registered:    n.registered,
		Labels:        n.labels,
	}
	if n.set != nil {
		m.Keys = n.set.keys
	}
	return m
}

func containsAll(set, keys []string) bool {
	return !slices.ContainsFunc(keys, func(key string) bool { return !slices.Contains(set, key) })
}
