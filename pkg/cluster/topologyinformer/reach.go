package topologyinformer

import (
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Unreachable reports whether it is certain that no node with the driver can access a volume, given
// the accessible topologies that CreateVolume returned. A key that the driver has not registered on
// a node does not exclude that node.
func (x *Index) Unreachable(accessible []*csi.Topology) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	// A volume without topologies is accessible everywhere. An unsynced index may lack nodes.
	if len(accessible) == 0 || !x.synced {
		return false
	}
	return !slices.ContainsFunc(accessible, func(t *csi.Topology) bool { return x.table.reaches(t.GetSegments()) })
}

// reaches reports whether some node may lie in the topology with these keys and values.
func (t *table) reaches(pairs map[string]string) bool {
	if t.segments[topology.SegmentOf(pairs)] > 0 {
		return true
	}
	for segment := range t.segments {
		if !conflicts(segment, pairs) {
			return true
		}
	}
	return false
}

// conflicts reports whether the segment has a different value for one of the keys in pairs.
func conflicts(segment topology.Segment, pairs map[string]string) bool {
	for key, value := range segment.All() {
		if wanted, ok := pairs[key]; ok && wanted != value {
			return true
		}
	}
	return false
}
