package nodedeployment

import (
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/apimachinery/pkg/api/resource"
)

// TopologyWarning returns a warning for the operator if --node-deployment can't assign volumes to
// nodes, or else "". local is the topology that NodeGetInfo reported, and is nil if there was none.
// supported is false if the driver doesn't support topology or topology is disabled.
func TopologyWarning(local *csi.Topology, supported bool) string {
	switch {
	case !supported:
		return "Topology is not supported or is disabled: every node deletes every volume of the driver, and volumes have no node affinity"
	case local == nil:
		return "NodeGetInfo returned no accessible topology: every node deletes every volume of the driver, " +
			"and PVCs with a selected node cannot be provisioned without --topology-optional"
	case len(local.GetSegments()) == 0:
		return "NodeGetInfo returned an accessible topology without segments: " +
			"PVCs with a selected node cannot be provisioned without --topology-optional, and volumes with a node affinity are not deleted"
	}
	return ""
}

// capacityTopologies returns the topologies with which this node calls GetCapacity. These are the
// requisite topologies that the node's own topology, local, satisfies, or all of them if local is nil.
// The result is empty if the requirement excludes the node.
func capacityTopologies(requirement *csi.TopologyRequirement, local *csi.Topology) []*csi.Topology {
	if requirement == nil {
		return []*csi.Topology{nil} // This stands for one call without a topology.
	}
	var matching []*csi.Topology
	for _, t := range requirement.GetRequisite() {
		if local == nil || contains(local.GetSegments(), t.GetSegments()) {
			matching = append(matching, t)
		}
	}
	return matching
}

func contains(segments, part map[string]string) bool {
	for key, value := range part {
		if v, ok := segments[key]; !ok || v != value {
			return false
		}
	}
	return true
}

// hasCapacity reports whether the response to GetCapacity allows a volume of that size.
func hasCapacity(sizeBytes int64, answer *csi.GetCapacityResponse) bool {
	limit := answer.GetMaximumVolumeSize()
	return answer.GetAvailableCapacity() >= sizeBytes && (limit == nil || limit.GetValue() >= sizeBytes)
}

// errNoCapacity says why the answer does not allow a volume of that size.
func errNoCapacity(sizeBytes int64, answer *csi.GetCapacityResponse) error {
	size := resource.NewQuantity(sizeBytes, resource.BinarySI)
	if limit := answer.GetMaximumVolumeSize(); limit != nil && limit.GetValue() < sizeBytes {
		return fmt.Errorf("it requests %s, but the driver's maximum volume size there is %s",
			size, resource.NewQuantity(limit.GetValue(), resource.BinarySI))
	}
	return fmt.Errorf("it requests %s, but the driver's available capacity there is %s",
		size, resource.NewQuantity(answer.GetAvailableCapacity(), resource.BinarySI))
}
