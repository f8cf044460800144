package topology

import (
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// Affinity returns the node affinity of a PersistentVolume that is accessible from these CSI
// topologies. Each becomes one term, in order, with its expressions sorted by key. Empty topologies
// and duplicates are skipped, and if none remains, the result is nil.
func Affinity(accessible []*csi.Topology) *corev1.VolumeNodeAffinity {
	var terms []corev1.NodeSelectorTerm
	seen := map[Segment]bool{}
	for _, t := range accessible {
		s := SegmentOf(t.GetSegments())
		if s.IsEmpty() || seen[s] {
			continue
		}
		seen[s] = true

		var term corev1.NodeSelectorTerm
		for key, value := range s.All() {
			term.MatchExpressions = append(term.MatchExpressions, corev1.NodeSelectorRequirement{
				Key:      key,
				Operator: corev1.NodeSelectorOpIn,
				Values:   []string{value},
			})
		}
		terms = append(terms, term)
	}
	if len(terms) == 0 {
		return nil
	}
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: terms}}
}

// Accessible reports whether a volume with this affinity is accessible from a node whose driver
// reports local as its topology. It is true if local or the required affinity is nil. It returns an
// error if no term matches and one of them is invalid.
func Accessible(affinity *corev1.VolumeNodeAffinity, local *csi.Topology) (bool, error) {
	if local == nil || affinity == nil || affinity.Required == nil {
		return true, nil
	}
	node := &corev1.Node{Labels: local.GetSegments()}
	matches, err := nodeaffinity.NewLazyErrorNodeSelector(affinity.Required).Match(node)
	if err != nil {
		return false, fmt.Errorf("check node affinity of the volume: %w", err)
	}
	return matches, nil
}
