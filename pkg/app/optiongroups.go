package app

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// These structs repeat those of package internal/options, because the documentation of a type that is declared by an
// internal one shows no fields. NewOptions converts between them, so the build fails if they differ.

// ConnectionOptions configure the connections to driver and API server, and the feature gates.
type ConnectionOptions struct {
	// CSIAddress is the driver's socket: an absolute path, alone or after unix:// (--csi-address).
	CSIAddress string
	// Kubeconfig is a file (--kubeconfig), and Master the URL of the API server (--master). Inside of a cluster both may
	// be empty.
	Kubeconfig, Master string
	// Limits are those of each client for provisioning (--kube-api-qps, --kube-api-burst). If both keep their defaults,
	// node deployment uses lower ones; to have exactly the defaults there, set the flags.
	Limits cluster.Limits
	// FeatureGates are the values of feature gates that are not the default, by name (--feature-gates).
	FeatureGates map[string]bool

	// ShowVersion and SetMaxProcs are --version and --automaxprocs. Only Main acts on them.
	ShowVersion, SetMaxProcs bool
	// AsKubectl selects the kubeconfig as kubectl does: Kubeconfig has precedence over the variable KUBECONFIG, and
	// ~/.kube/config is the default.
	AsKubectl bool
	// Context and As are like the flags of kubectl with these names.
	Context, As string
}

// ProvisioningOptions configure the CreateVolume requests and the PersistentVolumes.
type ProvisioningOptions struct {
	// Settings have most of these options. Run ignores Driver, InTree, Capabilities and Identity, which depend on the
	// driver; CrossNamespace, which is a feature gate; and CreateMetadata and CopyToPV, which it takes from the keys below.
	provisioning.Settings
	// QuietEvents drops events that repeat the last one of their object (--quiet-events).
	QuietEvents bool
	// CreateAnnotations and CreateLabels are the keys of the claim that are sent to the driver
	// (--create-metadata-annotations, --create-metadata-labels). CopyAnnotations and CopyLabels are those that the
	// PersistentVolume gets (--pv-copy-annotations, --pv-copy-labels). All are patterns as volume.ParseKeys reads them.
	CreateAnnotations, CreateLabels, CopyAnnotations, CopyLabels []string
}

// WorkOptions configure concurrency, timeouts and retries.
type WorkOptions struct {
	// Timeout is the deadline of a CSI call, above zero (--timeout).
	Timeout time.Duration
	// Timeouts replace it for some calls.
	Timeouts driver.Timeouts
	// RetryStart and RetryMax bound the exponential backoff (--retry-interval-start, --retry-interval-max). Both are
	// above zero, and RetryMax may be the smaller one.
	RetryStart, RetryMax time.Duration
	// CreateWorkers serve claims (--create-threads), and DeleteWorkers PersistentVolumes (--delete-threads). Zero means
	// Workers (--worker-threads). If that is zero too, there are none.
	Workers, CreateWorkers, DeleteWorkers int
	// MaxCreatesPerSource limits concurrent CreateVolume calls from one source; 0 means no limit (--max-creates-per-source).
	MaxCreatesPerSource int
	// CloneWorkers remove finalizers from the sources of clones; 0 disables that (--cloning-protection-threads).
	CloneWorkers int
	// SnapshotSweep is the interval of the sweep for orphaned finalizers on VolumeSnapshots; 0 or less disables it
	// (--snapshot-orphan-sweep-interval).
	SnapshotSweep time.Duration
	// OperationLeases records each CreateVolume operation in a Lease, so that a crash leaks no volume (--operation-leases).
	OperationLeases bool
	// DrainTimeout limits the time for running CSI calls, and for saving their PersistentVolumes, after the context of
	// Run has ended (--shutdown-drain-timeout).
	DrainTimeout time.Duration
}

// CapacityOptions configure CSIStorageCapacity objects.
type CapacityOptions struct {
	// Enabled publishes the objects (--enable-capacity). Without it the other fields are neither used nor validated.
	Enabled bool
	// OwnerLevel selects the owner of the objects: 0 the pod, n its n-th controller, negative none (--capacity-ownerref-level).
	OwnerLevel int
	// PollInterval is the interval of GetCapacity calls for an object, above zero (--capacity-poll-interval).
	PollInterval time.Duration
	// Workers is the number of concurrent workers; 0 disables them (--capacity-threads).
	Workers int
	// ImmediateBinding also publishes for StorageClasses with immediate binding (--capacity-for-immediate-binding).
	ImmediateBinding bool
	// RespectAllowedTopologies omits segments that are not in the allowedTopologies of the StorageClass
	// (--capacity-respect-allowed-topologies).
	RespectAllowedTopologies bool
	// Limits are those of the client for these objects (--kube-api-capacity-qps, --kube-api-capacity-burst). Node
	// deployment lowers their defaults like those of ConnectionOptions.Limits.
	Limits cluster.Limits
}

// NodeOptions configure node deployment, with one instance on each node.
type NodeOptions struct {
	// Enabled serves only the node that the variable NODE_NAME names (--node-deployment). Without it the other fields are
	// not used.
	Enabled bool
	// ImmediateBinding contends with the other nodes for claims with immediate binding (--node-deployment-immediate-binding).
	ImmediateBinding bool
	// BaseDelay and MaxDelay bound the delay before that, and are not negative (--node-deployment-base-delay,
	// --node-deployment-max-delay).
	BaseDelay, MaxDelay time.Duration
	// Cleanup elects one instance to clean up after lost nodes (--node-deployment-cleanup).
	Cleanup bool
}

// ElectionOptions configure leader election.
type ElectionOptions struct {
	// Enabled runs the controllers only while this process holds the lease (--leader-election).
	Enabled bool
	// Namespace has the lease, and the Leases of operations (--leader-election-namespace). Empty means that of the pod,
	// else "default".
	Namespace string
	// LeaseDuration > RenewDeadline > 1.2 × RetryPeriod > 0 (--leader-election-lease-duration,
	// --leader-election-renew-deadline, --leader-election-retry-period).
	LeaseDuration, RenewDeadline, RetryPeriod time.Duration
	// Labels are those of the lease (--leader-election-labels).
	Labels map[string]string
}

// HTTPOptions configure the HTTP server for metrics and health checks.
type HTTPOptions struct {
	// Address is host:port or :port; empty means no server (--http-endpoint). MetricsAddress is an older name of the same
	// (--metrics-address).
	Address, MetricsAddress string
	// MetricsPath begins with "/" and collides with no other path (--metrics-path).
	MetricsPath string
	// Pprof serves /debug/pprof/ (--enable-pprof).
	Pprof bool
}

// TracesOptions configure the export of traces.
type TracesOptions struct {
	// Endpoint is the collector, as trace.ParseEndpoint reads it; empty means no traces (--otlp-endpoint).
	Endpoint string
}
