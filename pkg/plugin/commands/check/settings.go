package check

import (
	"cmp"
	"net"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Settings are the properties of the sidecar that determine what it needs from the cluster. They
// come from its arguments, its environment and its driver's capabilities.
type Settings struct {
	// Driver is the driver's name. It is empty if the name is unknown.
	Driver string

	// Topology means that the sidecar uses the driver's VOLUME_ACCESSIBILITY_CONSTRAINTS.
	Topology bool
	// Snapshots means that the driver supports snapshots.
	Snapshots bool
	// Attachments means that the driver has PUBLISH_UNPUBLISH_VOLUME.
	Attachments bool
	// Modify means that the sidecar uses the driver's MODIFY_VOLUME, for VolumeAttributesClasses.
	Modify bool
	// CapabilitiesUnknown means that the driver wasn't asked for its capabilities, or didn't
	// answer. The four fields above then assume that the driver has all of them.
	CapabilitiesUnknown bool

	// AttributesGate means that the arguments explicitly enable the feature gate
	// VolumeAttributesClass.
	AttributesGate bool
	// CrossNamespace is the feature gate CrossNamespaceVolumeDataSource.
	CrossNamespace bool

	// LeaderElection is --leader-election.
	LeaderElection bool
	// OperationLeases is --operation-leases.
	OperationLeases bool
	// Namespace is the namespace of the sidecar's Leases.
	Namespace string
	// Lease is the name of the leader lease.
	Lease string

	// Capacity is --enable-capacity.
	Capacity bool
	// CapacityNamespace is the namespace of the CSIStorageCapacity objects.
	CapacityNamespace string
	// OwnerLevel is --capacity-ownerref-level.
	OwnerLevel int

	// Node is --node-deployment, with which an instance of the sidecar runs on each node.
	Node bool
	// NodeImmediate is --node-deployment-immediate-binding.
	NodeImmediate bool
	// NodeCleanup is --node-deployment-cleanup, which cleans up after nodes that are lost.
	NodeCleanup bool

	// Pod is the name of the sidecar's pod. It is empty if the name is unknown.
	Pod string
	// PodNamespace is the namespace of that pod.
	PodNamespace string
	// Port is the port of --http-endpoint. It is empty if the sidecar runs no HTTP server.
	Port string
	// DrainTimeout is --shutdown-drain-timeout.
	DrainTimeout time.Duration

	// Workload is the workload that the settings come from, and is checked instead of Pod. It is
	// nil if the user has named no workload.
	Workload *workload.Workload
	// Sidecar is the sidecar in Workload, or nil if Workload is nil.
	Sidecar *workload.Sidecar
	// deployed is Workload with its pods and its sidecar's options, or nil if Workload is nil.
	deployed *locate.Deployed
	// inventory has the lists from which the driver was inferred, so that they aren't read again. It is
	// nil unless all of them were read. Its Leases are too old for any other use.
	inventory *locate.Inventory

	// noImmediateTopology is --immediate-topology=false.
	noImmediateTopology bool
	// topologyOptional is --topology-optional.
	topologyOptional bool
	// host is the host of --http-endpoint. It is empty if the endpoint names only a port.
	host string
	// socket is --csi-address. It is empty if the address is unknown.
	socket string
	// deleteDelay is --delete-delay.
	deleteDelay time.Duration
	// naming describes the volume names that the sidecar's flags produce.
	naming volumeNaming

	// deleteDelayOverridden means that deleteDelay comes from the command line of check, and not
	// from the sidecar.
	deleteDelayOverridden bool
	// argsOverridden means that the command line of check overrides arguments of the workload, so
	// the running pods prove nothing about these settings.
	argsOverridden bool
	// inSidecarContainer means that check runs in the container of a running sidecar.
	inSidecarContainer bool
	// callerOptions are the options of check itself. They are nil if a workload is checked.
	callerOptions *options.Options
}

// settingsOf returns the settings of a sidecar with these options and this driver. The caller adds
// the fields that say where the options come from.
func settingsOf(opts *options.Options, identity driver.Identity) Settings {
	gates := opts.Gates()
	capabilities := options.CapabilitiesOf(identity, gates)
	capabilitiesUnknown := identity.Controller == nil
	mayHaveTopology := capabilities.Topology || capabilitiesUnknown
	mayHaveModify := capabilities.Modify || capabilitiesUnknown

	env := &opts.Environment
	host, port, _ := net.SplitHostPort(opts.HTTP.Endpoint()) // Without an endpoint, the port is empty.

	return Settings{
		Driver:              identity.Name,
		Topology:            mayHaveTopology && gates.Topology,
		Snapshots:           capabilities.Snapshot || capabilitiesUnknown,
		Attachments:         capabilities.PublishUnpublish || capabilitiesUnknown,
		Modify:              mayHaveModify && gates.VolumeAttributesClass,
		CapabilitiesUnknown: capabilitiesUnknown,

		AttributesGate: gates.VolumeAttributesClass && gates.VolumeAttributesClassSet,
		CrossNamespace: gates.CrossNamespaceVolumeDataSource,

		LeaderElection:  opts.Election.Enabled,
		OperationLeases: opts.Work.OperationLeases,
		Namespace:       opts.LeaseNamespace(),
		Lease:           election.LeaseName(identity.Name),

		Capacity:          opts.Capacity.Enabled,
		CapacityNamespace: cmp.Or(env.Namespace, opts.PodNamespace()),
		OwnerLevel:        opts.Capacity.OwnerLevel,

		Node:          opts.Node.Enabled,
		NodeImmediate: opts.Node.ImmediateBinding,
		NodeCleanup:   opts.Node.Cleanup,

		Pod:          cmp.Or(env.PodName, env.AccountPod.Name),
		PodNamespace: opts.PodNamespace(),
		Port:         port,
		DrainTimeout: opts.Work.DrainTimeout,

		noImmediateTopology: !opts.Provisioning.ImmediateTopology,
		topologyOptional:    opts.Provisioning.TopologyOptional,
		host:                host,
		socket:              opts.Connection.CSIAddress,
		deleteDelay:         opts.Provisioning.DeleteDelay,
		naming:              namingOf(opts.Provisioning.Settings),
	}
}
