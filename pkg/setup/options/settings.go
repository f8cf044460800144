package options

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// The methods in this file turn the options into the configuration of each part of the sidecar.

// Gates returns the resolved feature gates. It ignores errors, because Validate reports them.
func (o *Options) Gates() Gates {
	gates, _, _ := ResolveGates(o.Connection.FeatureGates)
	return gates
}

// NodeName returns the name of this node with --node-deployment, and "" otherwise.
func (o *Options) NodeName() string {
	if !o.Node.Enabled {
		return ""
	}
	return o.Environment.NodeName
}

// LeaseNamespace returns the namespace of the leader Lease. It is never empty.
func (o *Options) LeaseNamespace() string {
	return cmp.Or(o.Election.Namespace, o.PodNamespace())
}

// PodNamespace returns the namespace of this pod, or "default" if that is unknown.
func (o *Options) PodNamespace() string {
	return cmp.Or(o.Environment.PodNamespace, o.Environment.AccountNamespace, metav1.NamespaceDefault)
}

// Holder returns this process's identity for Leases. It also tries to take a lock within the pod,
// which proves that earlier holders of the lock have exited. If that fails, Holder returns a valid
// identity and an error. Leases of the pod's earlier processes must then expire before a takeover.
func (o *Options) Holder(driverName string) (election.Holder, error) {
	env := &o.Environment
	return election.NewHolder(driverName, election.PodName(env.PodName, env.AccountPod.Name, env.Hostname),
		env.AccountPod.UID)
}

// Settings combines the options with the driver's name and capabilities, for the controllers that
// create and delete volumes.
func (o *Options) Settings(identity driver.Identity) (provisioning.Settings, error) {
	var errs []error
	parseKeys := func(patterns []string) volume.Keys {
		parsed, err := volume.ParseKeys(patterns)
		errs = append(errs, err)
		return parsed
	}
	p := &o.Provisioning
	gates := o.Gates()

	s := p.Settings
	s.Driver = identity.Name
	s.InTree = inTreeName(identity.Name)
	s.Identity = o.newProcessName(identity.Name)
	s.Capabilities = CapabilitiesOf(identity, gates)
	s.CrossNamespace = gates.CrossNamespaceVolumeDataSource

	s.CreateMetadata.Annotations = parseKeys(p.CreateAnnotations)
	s.CreateMetadata.Labels = parseKeys(p.CreateLabels)
	s.CopyToPV.Annotations = parseKeys(p.CopyAnnotations)
	s.CopyToPV.Labels = parseKeys(p.CopyLabels)
	return s, errors.Join(errs...)
}

// CapabilitiesOf returns the driver's capabilities that matter for provisioning. It leaves out
// topology if the Topology feature gate is off.
func CapabilitiesOf(identity driver.Identity, gates Gates) provisioning.Capabilities {
	return provisioning.Capabilities{
		ControllerService: identity.Plugin.Has(csi.PluginCapability_Service_CONTROLLER_SERVICE),
		Topology: gates.Topology &&
			identity.Plugin.Has(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS),
		CreateDeleteVolume:    identity.Controller.Has(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME),
		Snapshot:              identity.Controller.Has(csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT),
		Clone:                 identity.Controller.Has(csi.ControllerServiceCapability_RPC_CLONE_VOLUME),
		Modify:                identity.Controller.Has(csi.ControllerServiceCapability_RPC_MODIFY_VOLUME),
		PublishUnpublish:      identity.Controller.Has(csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME),
		SingleNodeMultiWriter: identity.Controller.Has(csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER),
	}
}

// newProcessName returns a unique name for this process, for the volume attributes of its PVs.
func (o *Options) newProcessName(driverName string) string {
	name := fmt.Sprintf("%d-%d-%s", time.Now().UnixMilli(),
		rand.IntN(10000), driverName) //nolint:gosec // The number only tells processes apart.
	if o.Node.Enabled {
		name += "-" + o.Environment.NodeName
	}
	return name
}

// Spread returns the period over which sidecars stagger a write that only one of them needs to make.
// With --node-deployment, the sidecars of all nodes would otherwise make that write at the same time.
// Without that flag, the period is zero.
func (o *Options) Spread() time.Duration {
	if o.Node.Enabled {
		return 10 * time.Second
	}
	return 0
}

// Address returns how to reach the API server.
func (o *Options) Address() cluster.Address {
	c := &o.Connection
	env := &o.Environment
	a := cluster.Address{Master: c.Master, Context: c.Context, As: c.As}
	a.Overrides = o.Overrides
	// As in kubectl, --server uses the default kubeconfig if there is one, and also works without it.
	a.KubeconfigIsOptional = o.Overrides.ClusterInfo.Server != "" && c.Kubeconfig == ""
	switch {
	case env.Kubeconfig != "" && (c.Kubeconfig == "" || !c.AsKubectl):
		// In the sidecar, the KUBECONFIG variable overrides --kubeconfig. The diagnostic commands set
		// AsKubectl, which makes the flag win, as it does in kubectl.
		a.Kubeconfigs = slices.DeleteFunc(filepath.SplitList(env.Kubeconfig), isEmpty)
	case c.Kubeconfig != "":
		a.Kubeconfigs = []string{c.Kubeconfig}
	case c.AsKubectl && c.Master == "" && !env.InCluster && env.Home != "":
		// Nothing else selects a cluster, so use kubectl's default file.
		a.Kubeconfigs = []string{filepath.Join(env.Home, ".kube", "config")}
	}
	return a
}

// Tracer returns the tracer for --otlp-endpoint, or nil if tracing is disabled.
func (o *Options) Tracer(ctx context.Context) (*trace.Tracer, error) {
	if o.Traces.Endpoint == "" {
		return nil, nil //nolint:nilnil // Tracing is disabled.
	}
	cfg, errs := o.Traces.config(o.Environment)
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	cfg.Version = o.Version
	return trace.New(ctx, cfg)
}

// hasOperationsConnection reports whether the Leases that record CreateVolume operations get their
// own connection to the API server. With --node-deployment they don't, because there are many
// sidecars, and none of them writes many Leases at once.
func (o *Options) hasOperationsConnection() bool { return !o.Node.Enabled }

// Clients returns the sidecar's clients of the API server, each with its rate limit.
func (o *Options) Clients(config *rest.Config) (*cluster.Clients, error) {
	c := cluster.ClientConfig{
		Version:              o.Version,
		Provisioning:         o.provisioningLimits(),
		OperationsConnection: o.hasOperationsConnection(),
		Pings:                o.Environment.Pings,
		HeapLimit:            debug.SetMemoryLimit(-1), // A negative value only reads the limit.
		NoStreamingLists:     o.Environment.NoStreamingLists,
	}
	if o.Capacity.Enabled {
		c.Capacity = o.capacityLimits()
	}
	return cluster.NewClients(config, c)
}

// DriverConfig describes the connection to the driver, without metrics and traces.
func (o *Options) DriverConfig() driver.Config {
	return driver.Config{
		Address:  o.Connection.CSIAddress,
		Timeout:  o.Work.Timeout,
		Timeouts: o.Work.Timeouts,
		Migrated: migrated,
		Node:     o.Node.Enabled,
	}
}

// OperationsConfig configures the Leases that record CreateVolume operations. The caller must add the
// holder's identity. The Leases are in LeaseNamespace, even if leader election is disabled.
func (o *Options) OperationsConfig(clients *cluster.Clients, driverName string) *operations.Config {
	return &operations.Config{
		Leases:    o.operationLeases(clients),
		LeaseName: election.LeaseName(driverName),
		Driver:    driverName,
		Node:      o.NodeName(),
		Exclusive: o.Election.Enabled,
		ReadOnly:  !o.Work.OperationLeases,
		Labels:    o.Election.Labels,

		SharesElectionPriority: clients.SharesElectionPriority,
		KeepsConnection:        o.hasOperationsConnection(),
	}
}

// Ownership returns the component that decides which PVCs this node provisions in node deployment.
func (o *Options) Ownership(
	reader *lookup.Reader, capacity nodedeployment.CapacityGetter, recorder *events.Recorder,
) (*nodedeployment.Ownership, error) {
	contention, err := nodedeployment.NewContention(nodedeployment.ContentionConfig{
		Base: o.Node.BaseDelay, Max: o.Node.MaxDelay, Random: rand.Float64,
	})
	if err != nil {
		return nil, err
	}
	return &nodedeployment.Ownership{
		Reader:           reader,
		Events:           recorder,
		Driver:           capacity,
		Contention:       contention,
		ImmediateBinding: o.Node.ImmediateBinding,
		RetryStart:       o.Work.RetryStart,
		RetryMax:         o.Work.RetryMax,
	}, nil
}

// IsOwnPod reports whether name is the name under which this pod appears in Leases.
func (o *Options) IsOwnPod(name string) bool {
	env := &o.Environment
	return name == election.PodName(env.PodName, env.AccountPod.Name, env.Hostname)
}
