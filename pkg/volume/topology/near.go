package topology

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// ErrLabelsUnread means that Node labels beyond the driver's topology keys could not be read. Such
// labels are needed, for example, if the node affinity of a clone's source names them.
var ErrLabelsUnread = errors.New("cannot read the labels of Nodes")

// AffinityKeys returns the label keys of a node affinity, sorted.
func AffinityKeys(affinity *corev1.VolumeNodeAffinity) []string {
	var keys []string
	for _, term := range affinityTerms(affinity) {
		for _, e := range term.MatchExpressions {
			keys = append(keys, e.Key)
		}
	}
	return KeySet(keys)
}

// DescribeAffinity formats a node affinity for messages. It returns "" if all nodes are allowed.
func DescribeAffinity(affinity *corev1.VolumeNodeAffinity) string {
	return strings.Join(abbreviate(affinityTerms(affinity), func(term corev1.NodeSelectorTerm) string {
		var parts []string
		for _, e := range slices.Concat(term.MatchExpressions, term.MatchFields) {
			values := strings.Join(abbreviate(e.Values, func(value string) string { return value }), ",")
			if e.Operator == corev1.NodeSelectorOpIn && len(e.Values) == 1 {
				parts = append(parts, e.Key+"="+values)
			} else {
				parts = append(parts, fmt.Sprintf("%s %s (%s)", e.Key, strings.ToLower(string(e.Operator)), values))
			}
		}
		return "{" + strings.Join(parts, ",") + "}"
	}), " or ")
}

func affinityTerms(affinity *corev1.VolumeNodeAffinity) []corev1.NodeSelectorTerm {
	if affinity == nil || affinity.Required == nil {
		return nil
	}
	return affinity.Required.NodeSelectorTerms
}

// Reaches reports whether m can access a volume with the node affinity. node is the name of m.
func (m Member) Reaches(node string, affinity *corev1.VolumeNodeAffinity) bool {
	return affinityMatcher(affinity, node)(m.Labels.Map())
}

// affinityMatcher returns a function that reports whether a node's labels satisfy the affinity. node
// is the name of that node, or is empty if the name is unknown.
func affinityMatcher(affinity *corev1.VolumeNodeAffinity, node string) func(labels map[string]string) bool {
	if len(affinityTerms(affinity)) == 0 {
		return func(map[string]string) bool { return true }
	}
	selector := nodeaffinity.NewLazyErrorNodeSelector(affinity.Required)
	return func(labels map[string]string) bool {
		// The error is ignored, because an invalid term simply matches nothing.
		matches, _ := selector.Match(&corev1.Node{Name: node, Labels: labels})
		return matches
	}
}

// nearFirst reorders the terms of a CreateVolume request, so that the terms from which a volume with
// the affinity is accessible come first. nodeLabels returns the labels of the driver's nodes, and may
// be nil.
func nearFirst(terms []*csi.Topology, affinity *corev1.VolumeNodeAffinity, nodeLabels func() []Segment) []*csi.Topology {
	reaches := affinityMatcher(affinity, "")
	if sorted, count := toFront(terms, reaches); count > 0 || nodeLabels == nil {
		return sorted
	}

	// No term matches, perhaps because the affinity has keys that the terms lack. So find the nodes
	// that can access the volume, and prefer the terms that those nodes belong to.
	nearNodes := slices.DeleteFunc(nodeLabels(), func(node Segment) bool { return !reaches(node.Map()) })
	sorted, count := toFront(terms, func(term map[string]string) bool {
		return slices.ContainsFunc(nearNodes, SegmentOf(term).In)
	})
	// A node can belong to several terms, such as its zone and its rack. The narrowest is the nearest.
	slices.SortStableFunc(sorted[:count], func(a, b *csi.Topology) int { return len(b.GetSegments()) - len(a.GetSegments()) })
	return sorted
}

// toFront returns a copy with the selected terms first, in stable order, and their number.
func toFront(terms []*csi.Topology, selected func(term map[string]string) bool) (sorted []*csi.Topology, count int) {
	sorted = make([]*csi.Topology, 0, len(terms))
	var rest []*csi.Topology
	for _, term := range terms {
		if selected(term.GetSegments()) {
			sorted = append(sorted, term)
		} else {
			rest = append(rest, term)
		}
	}
	return append(sorted, rest...), len(sorted)
}
