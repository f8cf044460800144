package app

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// These structs are the groups of [Options], with about one field per flag. They duplicate those in
// setup/options, because Go's documentation shows no fields for an alias, or for a type that is
// defined from another. NewOptions converts between the two, so the build fails if they differ.

// ConnectionOptions configure the connections to the driver and the API server, and the feature gates.
type ConnectionOptions struct {
	// CSIAddress is the absolute path of the driver's socket, optionally after unix:// (--csi-address).
	CSIAddress string
	// Kubeconfig is the path of a kubeconfig file (--kubeconfig). It may be empty inside a cluster.
	Kubeconfig string
	// Master is the URL of the API server (--master). It may be empty inside a cluster.
	Master string
	// Limits are the rate limits of each provisioning client (--kube-api-qps, --kube-api-burst). If
	// both keep their defaults, node deployment uses lower ones. Set the flags to prevent that.
	Limits cluster.Limits
	// FeatureGates overrides the defaults of feature gates, by name (--feature-gates).
	FeatureGates map[string]bool

	// SecretCacheTTL is how long a provisioner Secret is reused before it is read again
	// (--secret-cache-ttl). Zero disables the cache. It must not be negative.
	SecretCacheTTL time.Duration
	// SecretCacheMaxEntries limits the number of cached Secrets (--secret-cache-max-entries). It must
	// be positive if SecretCacheTTL is, and is ignored otherwise.
	SecretCacheMaxEntries int

	// ShowVersion prints the version instead of running (--version). Only Main acts on it.
	ShowVersion bool
	// SetMaxProcs makes GOMAXPROCS follow the CPU limit (--automaxprocs). Only Main acts on it.
	SetMaxProcs bool
	// AsKubectl selects the kubeconfig as kubectl does: Kubeconfig takes precedence over the
	// KUBECONFIG variable, and ~/.kube/config is the default.
	AsKubectl bool
	// Context is the kubeconfig context to use, like kubectl's --context.
	Context string
	// As is the user to impersonate, like kubectl's --as.
	As string
}

// ProvisioningOptions configure the CreateVolume requests and the PersistentVolumes.
type ProvisioningOptions struct {
	// Settings holds most of these options. Run ignores the fields that it derives itself: Driver,
	// InTree, Capabilities and Identity from the driver, CrossNamespace from its feature gate, and
	// CreateMetadata and CopyToPV from the four lists below.
	provisioning.Settings
	// QuietEvents drops events that repeat the last one of their object (--quiet-events).
	QuietEvents bool
	// CreateAnnotations selects PVC annotations to send to the driver (--create-metadata-annotations).
	// Here and in the next three lists, an entry is a key or a prefix such as "example.com/*".
	CreateAnnotations []string
	// CreateLabels selects PVC labels to send to the driver (--create-metadata-labels).
	CreateLabels []string
	// CopyAnnotations selects PVC annotations to copy to the PV (--pv-copy-annotations).
	CopyAnnotations []string
	// CopyLabels selects PVC labels to copy to the PV (--pv-copy-labels).
	CopyLabels []string
}

// WorkOptions configure concurrency, timeouts and retries.
type WorkOptions struct {
	// Timeout is the timeout of a CSI call (--timeout). It must be positive.
	Timeout time.Duration
	// Timeouts override Timeout for some kinds of calls.
	Timeouts driver.Timeouts
	// RetryStart is the initial backoff (--retry-interval-start). It must be positive.
	RetryStart time.Duration
	// RetryMax caps the exponential backoff (--retry-interval-max). It must be positive, but may be
	// less than RetryStart.
	RetryMax time.Duration
	// Workers is the default for the next two fields (--worker-threads). Zero means no workers.
	Workers int
	// CreateWorkers is the number of workers for PVCs (--create-threads). Zero means Workers.
	CreateWorkers int
	// DeleteWorkers is the number of workers for PVs (--delete-threads). Zero means Workers.
	DeleteWorkers int
	// MaxCreatesPerSource limits concurrent CreateVolume calls from one data source
	// (--max-creates-per-source). Zero means no limit.
	MaxCreatesPerSource int
	// CloneWorkers is the number of workers that remove finalizers from the sources of clones
	// (--cloning-protection-threads). Zero disables them.
	CloneWorkers int
	// SnapshotSweep is the interval between sweeps for leftover finalizers on VolumeSnapshots
	// (--snapshot-orphan-sweep-interval). Zero or less disables the sweep.
	SnapshotSweep time.Duration
	// OperationLeases records each CreateVolume operation in a Lease (--operation-leases), so that a
	// later process can finish it and a crash leaks no volume.
	OperationLeases bool
	// DrainTimeout is how long running CSI calls have to finish and save their PVs after Run's
	// context has ended (--shutdown-drain-timeout).
	DrainTimeout time.Duration
}

// CapacityOptions configure CSIStorageCapacity objects.
type CapacityOptions struct {
	// Enabled publishes the objects (--enable-capacity). If false, the other fields are ignored.
	Enabled bool
	// OwnerLevel selects the objects' owner (--capacity-ownerref-level): 0 is the pod, 1 its
	// controller, and so on. A negative value means no owner.
	OwnerLevel int
	// PollInterval is the interval between GetCapacity calls for each object
	// (--capacity-poll-interval). It must be positive.
	PollInterval time.Duration
	// Workers is the number of concurrent workers (--capacity-threads). Zero disables them.
	Workers int
	// ImmediateBinding includes StorageClasses with immediate binding (--capacity-for-immediate-binding).
	ImmediateBinding bool
	// RespectAllowedTopologies omits topology segments that are not in the StorageClass's
	// allowedTopologies (--capacity-respect-allowed-topologies).
	RespectAllowedTopologies bool
	// Limits are the rate limits of the client for these objects (--kube-api-capacity-qps,
	// --kube-api-capacity-burst). Node deployment lowers the defaults, as for ConnectionOptions.Limits.
	Limits cluster.Limits
}

// NodeOptions configure node deployment, with one instance on each node.
type NodeOptions struct {
	// Enabled restricts the sidecar to the node in the NODE_NAME variable (--node-deployment). If
	// false, PVLabelFilter must be false too, and the other fields are ignored.
	Enabled bool
	// ImmediateBinding makes this node compete with the others for PVCs with immediate binding
	// (--node-deployment-immediate-binding).
	ImmediateBinding bool
	// BaseDelay is the longest wait before the first attempt to take such a PVC
	// (--node-deployment-base-delay). It doubles with each conflict, and must not be negative.
	BaseDelay time.Duration
	// MaxDelay caps that doubling (--node-deployment-max-delay). It must not be negative.
	MaxDelay time.Duration
	// Cleanup elects one instance to clean up after lost nodes (--node-deployment-cleanup).
	Cleanup bool
	// PVLabelFilter labels PersistentVolumes with their node, and leaves those of other nodes out of
	// the watch (--node-deployment-pv-label-filter). It is an error to set it without Enabled.
	PVLabelFilter bool
}

// ElectionOptions configure leader election.
type ElectionOptions struct {
	// Enabled runs the controllers only while this process holds the leader Lease (--leader-election).
	Enabled bool
	// Namespace contains the leader Lease and the Leases that record CreateVolume operations
	// (--leader-election-namespace). It defaults to the pod's namespace, or else to "default".
	Namespace string
	// LeaseDuration is how long other replicas wait after the last renewal
	// (--leader-election-lease-duration). It must be at least 1s, and exceed RenewDeadline.
	LeaseDuration time.Duration
	// RenewDeadline is the deadline for renewing the Lease (--leader-election-renew-deadline). It
	// must exceed 1.2 times RetryPeriod.
	RenewDeadline time.Duration
	// RetryPeriod is the interval between attempts to acquire or renew the Lease
	// (--leader-election-retry-period). It must be positive.
	RetryPeriod time.Duration
	// Labels are added to the Leases (--leader-election-labels).
	Labels map[string]string
}

// HTTPOptions configure the HTTP server for metrics and health checks.
type HTTPOptions struct {
	// Address is the server's host:port or :port (--http-endpoint). Empty means no server.
	Address string
	// MetricsAddress is the older form of Address (--metrics-address). Set only one of the two.
	MetricsAddress string
	// MetricsPath must begin with "/" and not collide with the server's other paths (--metrics-path).
	MetricsPath string
	// Pprof serves /debug/pprof/ (--enable-pprof).
	Pprof bool
}

// TracesOptions configure the export of traces.
type TracesOptions struct {
	// Endpoint is the collector (--otlp-endpoint; see trace.ParseEndpoint). Empty disables tracing.
	Endpoint string
}
