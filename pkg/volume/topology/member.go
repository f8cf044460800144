package topology

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Member is what a Node and its CSINode say about the topology of the driver on that node. The zero
// value is a node that does not exist.
type Member struct {
	NodeExists    bool
	CSINodeExists bool
	// Registered says whether the CSINode lists the driver.
	Registered bool
	// Keys are the topology keys that the driver registered on the node, as KeySet returns them.
	Keys []string
	// Labels are the topology labels of the Node, and may include other labels too.
	Labels Segment
}

// Segment returns the node's labels for the driver's topology keys, which are empty for a driver
// without keys. It returns false if the node does not exist, lacks the driver, or lacks a label.
func (m Member) Segment() (Segment, bool) {
	if !m.NodeExists || !m.CSINodeExists || !m.Registered {
		return Segment{}, false
	}
	return m.Labels.Project(m.Keys)
}

// Select returns the segment of a claim's selected node. Unlike Segment, it requires topology keys.
// Its error says what is missing, and wraps ErrNodeGone if the Node or CSINode doesn't exist.
func (m Member) Select(node string) (Segment, error) {
	if !m.CSINodeExists {
		return Segment{}, fmt.Errorf("read CSINode %q of the selected node: not found: %w", node, ErrNodeGone)
	}
	if !m.Registered {
		return Segment{}, fmt.Errorf(
			"no topology key found on CSINode %q: the driver is not registered there: check that its node plugin is running",
			node)
	}
	if !m.NodeExists {
		return Segment{}, fmt.Errorf("read the selected node %q with topology keys [%s]: not found: %w",
			node, strings.Join(m.Keys, " "), ErrNodeGone)
	}
	if len(m.Keys) == 0 {
		return Segment{}, checkKeyless(Request{SelectedNode: node}) // Without Optional, this is an error.
	}

	segment, ok := m.Labels.Project(m.Keys)
	if !ok {
		return Segment{}, fmt.Errorf("topology labels of the selected node %q are {%s}, but the expected keys are [%s]",
			node, m.Labels, strings.Join(m.Keys, " "))
	}
	return segment, nil
}

// Keyless reports whether the node exists and the driver is registered there without topology keys.
func (m Member) Keyless() bool { return m.NodeExists && m.Registered && len(m.Keys) == 0 }

// CheckAllowed returns an error unless the labels of the selected node satisfy allowedTopologies.
func (m Member) CheckAllowed(node string, allowed []corev1.TopologySelectorTerm) error {
	if m.Labels.AllowedBy(allowed) {
		return nil
	}
	keys := otherKeys(allowed, nil)
	labels := Restrict(m.Labels.Map(), func(key string) bool { return slices.Contains(keys, key) })
	return fmt.Errorf("the labels {%s} of the selected node %q are not in allowedTopologies %s",
		labels, node, describe(allowed))
}

// KeySet returns keys sorted and without duplicates, in a new slice, or nil if there are none.
func KeySet(keys []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(keys)))
}

// Restrict returns the segment of the pairs for whose key keep returns true.
func Restrict(pairs map[string]string, keep func(string) bool) Segment {
	var list []pair
	for key, value := range pairs {
		if keep(key) {
			list = append(list, pair{key, value})
		}
	}
	return segmentOfPairs(list)
}
