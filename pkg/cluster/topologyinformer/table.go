package topologyinformer

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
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
	// all caches the result of allTerms.
	all termList
	// filtered holds recent results of filteredTerms.
	filtered []*filteredList
}

// filteredList caches the terms of the nodes whose labels satisfy a StorageClass's allowedTopologies.
type filteredList struct {
	keys    []string
	allowed []corev1.TopologySelectorTerm
	terms   termList
}

// maxFilteredLists is how many lists table.filtered keeps.
const maxFilteredLists = 16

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

// setNode stores the labels of a Node.
func (t *table) setNode(name string, labels topology.Segment) {
	node := t.nodes[name]
	node.nodeExists = true
	node.labels = labels
	t.put(name, node)
}

// removeNode forgets a deleted Node, but not its CSINode.
func (t *table) removeNode(name string) {
	node := t.nodes[name]
	node.nodeExists = false
	node.labels = topology.Segment{}
	t.put(name, node)
}

// csiNodeState is what a CSINode says about the driver. The zero value stands for a deleted CSINode.
type csiNodeState struct {
	exists     bool
	registered bool
	// keys must be sorted and unique, as topology.KeySet returns them.
	keys []string
}

// setCSINode stores the driver's registration in a CSINode.
func (t *table) setCSINode(name string, state csiNodeState) {
	node := t.nodes[name]
	oldSet := node.set
	node.csiNodeExists = state.exists
	node.registered = state.registered
	node.set = nil

	if keys := state.keys; len(keys) > 0 {
		id := setID(keys)
		if t.sets[id] == nil {
			t.sets[id] = &keySet{keys: keys}
		}
		node.set = t.sets[id]
		node.set.csiNodes++
	}
	t.put(name, node)

	// Drop the node's previous set of keys if no other CSINode has it.
	if oldSet != nil {
		if oldSet.csiNodes--; oldSet.csiNodes == 0 {
			delete(t.sets, setID(oldSet.keys))
		}
	}
}

func setID(keys []string) string { return strings.Join(keys, "\x00") }

// put replaces the record of a node, and moves the node from its previous segment to its new one.
func (t *table) put(name string, node record) {
	previous := t.nodes[name]
	if node == previous {
		return
	}

	t.version++
	if segment, ok := node.member().Segment(); ok {
		if t.segments[segment]++; t.segments[segment] == 1 {
			t.recordChange(segment, true)
		}
	}
	if segment, ok := previous.member().Segment(); ok {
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

// allTerms returns the terms for a claim without a selected node. They are those of termsOf for each
// set of keys that the driver registered, so a node with more keys than another has several terms.
func (t *table) allTerms() *topology.Terms {
	if len(t.sets) == 1 {
		// With only one set of keys, termsOf has the same result, so the two share one cached list.
		for _, set := range t.sets {
			return t.refreshTerms(&set.terms, func() map[topology.Segment]int { return t.segments })
		}
	}
	return t.refreshTerms(&t.all, t.projectOntoEachSet)
}

// projectOntoEachSet combines the results of project for all registered sets of keys.
func (t *table) projectOntoEachSet() map[topology.Segment]int {
	// Many nodes are alike, and each projection allocates, so they are grouped first.
	groups := map[record]int{}
	for _, node := range t.nodes {
		groups[node]++
	}

	found := map[topology.Segment]int{}
	for _, set := range t.sets {
		for node, count := range groups {
			if term, ok := node.term(set.keys); ok {
				found[term] += count
			}
		}
	}
	return found
}

// termsOf returns the terms of the nodes where the driver registered all these keys. Each term has
// only these keys.
func (t *table) termsOf(keys []string) *topology.Terms {
	set, isKnownSet := t.sets[setID(keys)]
	if !isKnownSet {
		set = &keySet{} // No CSINode has exactly these keys, so the list is not cached.
	}
	return t.refreshTerms(&set.terms, func() map[topology.Segment]int {
		if isKnownSet && len(t.sets) == 1 {
			return t.segments // No node has other keys, so there is nothing to filter or reduce.
		}
		return t.project(keys, func(topology.Segment) bool { return true })
	})
}

// filteredTerms is like termsOf, but only for the nodes whose labels satisfy the allowedTopologies
// of a class. The content of allowed must never change.
func (t *table) filteredTerms(keys []string, allowed []corev1.TopologySelectorTerm) *topology.Terms {
	at := slices.IndexFunc(t.filtered, func(l *filteredList) bool {
		return slices.Equal(l.keys, keys) && reflect.DeepEqual(l.allowed, allowed)
	})
	if at < 0 {
		at = 0 // Insert a new list at the front, and drop the oldest list if the cache is full.
		t.filtered = slices.Insert(t.filtered[:min(len(t.filtered), maxFilteredLists-1)], at,
			&filteredList{keys: keys, allowed: allowed})
	}
	return t.refreshTerms(&t.filtered[at].terms, func() map[topology.Segment]int {
		return t.project(keys, func(labels topology.Segment) bool { return labels.AllowedBy(allowed) })
	})
}

// project reduces the labels of nodes to these keys, and counts the nodes of each resulting
// segment. It skips nodes that aren't selected, or where the driver didn't register all the keys.
func (t *table) project(keys []string, selected func(labels topology.Segment) bool) map[topology.Segment]int {
	found := map[topology.Segment]int{}
	for _, node := range t.nodes {
		if !selected(node.labels) {
			continue
		}
		if term, ok := node.term(keys); ok {
			found[term]++
		}
	}
	return found
}

// keyless reports whether the driver is registered on some node, and has topology keys on none.
func (t *table) keyless() bool { return len(t.sets) == 0 && t.segments[topology.Segment{}] > 0 }

// refreshTerms returns the Terms of a cached list, after recomputing them if the list is outdated. If
// no term was added or removed, the result is the same object as before. After any such change it is a
// new object, because requests still hold the old one. The two objects share their common terms.
func (t *table) refreshTerms(list *termList, countNodes func() map[topology.Segment]int) *topology.Terms {
	if list.terms != nil && list.version == t.version {
		return list.terms
	}

	nodeCounts := countNodes()
	old := list.terms.Segments()
	anyRemoved := false
	known := make(map[topology.Segment]bool, len(old)+1)
	known[topology.Segment{}] = true // The empty segment is never a term.
	for _, s := range old {
		known[s] = true
		anyRemoved = anyRemoved || nodeCounts[s] == 0
	}
	var added []topology.Segment
	for s := range nodeCounts {
		if !known[s] {
			added = append(added, s)
		}
	}

	if list.terms == nil || anyRemoved || len(added) > 0 {
		list.terms = list.terms.Update(func(s topology.Segment) bool { return nodeCounts[s] == 0 }, added)
	}
	list.version = t.version
	return list.terms
}

// term returns the node's labels for these keys. It returns false unless the driver registered all the
// keys on the node, and the node has all those labels.
func (n record) term(keys []string) (topology.Segment, bool) {
	if n.set == nil || !containsAll(n.set.keys, keys) {
		return topology.Segment{}, false
	}
	return n.labels.Project(keys)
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
