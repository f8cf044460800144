package preflight

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// Settings are the properties of the sidecar that determine what it needs.
type Settings struct {
	// Driver is the driver's name.
	Driver string
	// Capabilities of the driver that the sidecar uses.
	Topology, Snapshots, Attachments, Modify bool
	// Features that are enabled by arguments. Node is --node-deployment.
	LeaderElection, OperationLeases, Capacity, CrossNamespace, Node, NodeImmediate, NodeCleanup bool
	// Namespace has the leases, CapacityNamespace the CSIStorageCapacity objects.
	Namespace, CapacityNamespace string
	// OwnerLevel is --capacity-ownerref-level.
	OwnerLevel int
	// Lease is the name of the leader lease.
	Lease string
	// Pod is the sidecar's pod, in PodNamespace; "" when that is unknown.
	Pod, PodNamespace string
	// Port is that of --http-endpoint; "" means no server.
	Port string
	// DrainTimeout is --shutdown-drain-timeout.
	DrainTimeout time.Duration
	// CapabilitiesUnknown means that the capabilities above are those that the driver may have.
	CapabilitiesUnknown bool
	// AttributesGate means that the arguments switch on the feature gate VolumeAttributesClass.
	AttributesGate bool
	// Workload and its Sidecar are where the settings come from, in place of Pod; nil for a command line.
	Workload *workload.Workload
	Sidecar  *workload.Sidecar

	// noImmediateTopology is --immediate-topology=false, and topologyOptional is --topology-optional.
	noImmediateTopology, topologyOptional bool
	// socket is --csi-address.
	socket string
	// deployed is the workload with the options of its sidecar; nil for a command line.
	deployed *locate.Deployed
	// deleteDelay is --delete-delay. delayGiven means that it is from the command line of check.
	deleteDelay time.Duration
	delayGiven  bool
	naming      naming
	// changed means that the command line overrides arguments of the workload, so its pods prove nothing about them.
	changed bool
	// beside means that check runs in the container of a running sidecar.
	beside bool
	// caller has the options of the command. It is nil if a workload is checked.
	caller *options.Options
}

// election returns the name of the lease that the sidecar contends for, and what happens if it cannot. The name is
// empty if that of the driver is not known. ok is false if there is no election.
func (s Settings) election() (lease string, without loss, ok bool) {
	if s.LeaderElection || !s.Node || !s.NodeCleanup {
		return s.Lease, loss{fatal, "no replica leads"}, s.LeaderElection
	}
	if s.Lease != "" {
		lease = s.Lease + "-cleanup"
	}
	return lease, noCleanup, true
}
