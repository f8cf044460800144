package topology

import (
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
)

// Terms is the sorted list of distinct topology segments from which the requirements of CreateVolume
// are built. It is immutable and safe for concurrent use, so requests share it. A nil Terms is empty.
type Terms struct {
	segments []Segment
	// ring has the CSI topologies of all segments twice, so that each rotation is a subslice of it.
	ring []*csi.Topology

	// parts caches the results of satisfying.
	parts recent[[]corev1.TopologySelectorTerm, *Terms]
}

// share returns the fraction of a cache's capacity that t takes up.
func (t *Terms) share() float64 { return float64(t.Len()) / maxTerms }

// NewTerms returns the segments as Terms. It leaves out the empty segment, which isn't a valid term.
func NewTerms(segments []Segment) *Terms {
	return (*Terms)(nil).Update(nil, segments)
}

// newTerms builds Terms from segments that are sorted and unique. topologies has the CSI form of
// each segment, or nil where that has yet to be created.
func newTerms(segments []Segment, topologies []*csi.Topology) *Terms {
	if len(segments) > 0 && segments[0].IsEmpty() {
		segments = segments[1:]
		topologies = topologies[1:]
	}
	n := len(segments)
	ring := make([]*csi.Topology, 2*n)
	copy(ring, topologies)
	for i, s := range segments {
		if ring[i] == nil {
			ring[i] = s.CSI()
		}
	}
	copy(ring[n:], ring[:n])
	return &Terms{segments: segments, ring: ring}
}

// Update returns new Terms that lack the segments for which remove returns true, and that include
// added. remove may be nil. t does not change, and shares its CSI topologies with the result.
func (t *Terms) Update(remove func(Segment) bool, added []Segment) *Terms {
	added = canonical(added)
	merged := make([]Segment, 0, t.Len()+len(added))
	topologies := make([]*csi.Topology, 0, t.Len()+len(added))
	nextAdded := 0
	add := func(s Segment, csiForm *csi.Topology) {
		merged = append(merged, s)
		topologies = append(topologies, csiForm)
	}

	// Merge the two sorted lists. A segment that is both removed and added stays.
	for i, s := range t.Segments() {
		for nextAdded < len(added) && Compare(added[nextAdded], s) < 0 {
			add(added[nextAdded], nil)
			nextAdded++
		}
		if nextAdded < len(added) && added[nextAdded] == s {
			nextAdded++
		} else if remove != nil && remove(s) {
			continue
		}
		add(s, t.ring[i])
	}
	for _, s := range added[nextAdded:] {
		add(s, nil)
	}
	return newTerms(merged, topologies)
}

// Len returns the number of segments.
func (t *Terms) Len() int {
	if t == nil {
		return 0
	}
	return len(t.segments)
}

// Segments returns the list, which must not be changed.
func (t *Terms) Segments() []Segment {
	if t == nil {
		return nil
	}
	return t.segments
}

// with returns Terms that include s. It returns t itself if t already has s.
func (t *Terms) with(s Segment) *Terms {
	if _, ok := slices.BinarySearchFunc(t.Segments(), s, Compare); ok {
		return t
	}
	return t.Update(nil, []Segment{s})
}

// satisfying returns the terms that satisfy allowed.
func (t *Terms) satisfying(allowed []corev1.TopologySelectorTerm) *Terms {
	part, _ := t.parts.get(allowed, sameAllowed, func() (*Terms, error) {
		return t.Update(func(s Segment) bool { return !satisfies(s, allowed) }, nil), nil
	})
	return part
}

// firstIn returns the index of the first term whose pairs are all in s, or -1.
func (t *Terms) firstIn(s Segment) int {
	if t.Len() > 0 && t.segments[0].Len() == s.Len() {
		// The terms are sorted by length, so none has fewer pairs than s. Only s itself can match.
		if i, ok := slices.BinarySearchFunc(t.segments, s, Compare); ok {
			return i
		}
		return -1
	}
	return slices.IndexFunc(t.Segments(), func(term Segment) bool { return term.In(s) })
}

// requirement returns a requirement in which all terms are requisite. The preferred terms are the same
// list, rotated to begin at index first. The result must not be changed.
func (t *Terms) requirement(first int) *csi.TopologyRequirement {
	n := t.Len()
	return &csi.TopologyRequirement{
		Requisite: t.ring[:n:n],
		Preferred: t.ring[first : first+n : first+n],
	}
}
