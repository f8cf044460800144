package check

// This file checks that the nodes provide the topology which the sidecar needs to build the
// CreateVolume requests of a StorageClass.

import (
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// checkTypeNodes is the Type of the checks about the driver's registration on nodes.
const checkTypeNodes = "CSINodes"

// needsNodeTopology reports whether requests for the class are built from the topology in CSINode
// and Node objects.
func (s Settings) needsNodeTopology(class *storagev1.StorageClass) bool {
	// With --node-deployment, the sidecar asks its driver for the topology instead.
	if !s.Topology || s.Node {
		return false
	}
	if provisioning.WaitsForConsumer(class) {
		return true
	}
	return len(class.AllowedTopologies) == 0 && !s.noImmediateTopology
}

// topologyProblem returns the problem of a class that needs the topology of nodes, or the zero
// value if the class has none.
func (s Settings) topologyProblem(class *storagev1.StorageClass, facts ClusterFacts) classProblem {
	if facts.NodesErr != nil {
		return classProblem{
			checkType:   checkTypeNodes,
			text:        "the topology of nodes is not known: " + facts.NodesErr.Error(),
			unconfirmed: true,
		}
	}
	if facts.missingNodeLabels != "" {
		// The driver has registered topology keys in CSINode objects, which shows that it supports
		// topology. So this problem is certain even if the driver's capabilities are unknown.
		return classProblem{
			checkType: checkTypeNodes,
			text:      "no Node has the driver's topology keys as labels: " + facts.missingNodeLabels,
		}
	}

	fault, remedy := s.registrationFault(class, facts)
	if fault == "" {
		return classProblem{}
	}
	return s.judgeRegistrationFault(fault, remedy, facts)
}

// registrationFault says why the driver's registration on nodes provides no topology for the class,
// and what to do about it. fault continues a sentence that begins with "the driver". Both results are
// empty if there is no fault.
func (s Settings) registrationFault(class *storagev1.StorageClass, facts ClusterFacts) (fault, remedy string) {
	if facts.Nodes == 0 {
		return "is not registered on any node", "start its node plugin"
	}

	mayOmitTopology := s.topologyOptional && len(class.AllowedTopologies) == 0
	if facts.noTopologyKeys && !mayOmitTopology {
		return "is registered without topology keys", "add --topology-optional, for classes without allowedTopologies"
	}
	return "", ""
}

// judgeRegistrationFault turns a result of registrationFault into a certain problem, an unconfirmed
// problem, or the zero value. The fault matters only if the driver supports topology.
func (s Settings) judgeRegistrationFault(fault, remedy string, facts ClusterFacts) classProblem {
	if !s.CapabilitiesUnknown {
		return classProblem{
			checkType: checkTypeNodes,
			text:      "the driver supports topology, but " + fault + ": " + remedy,
		}
	}
	if facts.worksWithoutTopology {
		// The running pods have shown that the driver needs no topology: their leader has recorded
		// that in its Lease, or they have provisioned a volume without node affinity.
		return classProblem{}
	}
	return classProblem{
		checkType: checkTypeNodes,
		text: "the driver " + fault + ", which is a problem if it has VOLUME_ACCESSIBILITY_CONSTRAINTS. " +
			"To be sure, run check in the container, or specify --driver and --capabilities",
		unconfirmed: true,
	}
}

// addNodeCount says on how many nodes the driver is registered. It is for a driver whose classes
// have no problem with the nodes, so it changes no verdict.
func (r *Report) addNodeCount(facts ClusterFacts) {
	switch {
	case facts.NodesErr != nil:
		r.Add(Unknown, checkTypeNodes, "%v", facts.NodesErr)
	case facts.Nodes == 0:
		r.Add(OK, checkTypeNodes, "the driver is not registered on any node; "+
			"registration is needed to mount volumes, but not to provision them")
	default:
		r.Add(OK, checkTypeNodes, "the driver is registered on %d of the nodes", facts.Nodes)
	}
}
