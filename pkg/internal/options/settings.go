package options

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/features"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Gates returns the resolved feature gates; Validate has found nothing wrong with them.
func (o *Options) Gates() features.Gates {
	gates, _, _ := features.Resolve(o.Connection.FeatureGates)
	return gates
}

// NodeName returns the name of this node in node deployment, "" in central mode.
func (o *Options) NodeName() string {
	if !o.Node.Enabled {
		return ""
	}
	return o.Environment.NodeName
}

// LeaseNamespace returns the namespace of the leader lease, never empty.
func (o *Options) LeaseNamespace() string {
	return cmp.Or(o.Election.Namespace, o.PodNamespace())
}

// PodNamespace returns the namespace of this pod, never empty.
func (o *Options) PodNamespace() string {
	return cmp.Or(o.Environment.PodNamespace, o.Environment.AccountNamespace, metav1.NamespaceDefault)
}

// Holder returns the identity of this process in leases. The error says why leases of an earlier process of this pod
// can be taken over only after they expire.
func (o *Options) Holder(driverName string) (election.Holder, error) {
	env := &o.Environment
	return election.NewHolder(driverName, election.PodName(env.PodName, env.AccountPod.Name, env.Hostname),
		env.AccountPod.UID)
}

// Settings returns the settings of the controllers of volumes for a driver.
func (o *Options) Settings(identity driver.Identity) (provisioning.Settings, error) {
	var errs []error
	keys := func(patterns []string) volume.Keys {
		parsed, err := volume.ParseKeys(patterns)
		errs = append(errs, err)
		return parsed
	}
	p := &o.Provisioning
	gates := o.Gates()

	s := p.Settings
	s.Driver = identity.Name
	s.InTree = inTreeName(identity.Name)
	s.Identity = o.identity(identity.Name)
	s.Capabilities = CapabilitiesOf(identity, gates)
	s.CrossNamespace = gates.CrossNamespaceVolumeDataSource

	s.CreateMetadata.Annotations = keys(p.CreateAnnotations)
	s.CreateMetadata.Labels = keys(p.CreateLabels)
	s.CopyToPV.Annotations = keys(p.CopyAnnotations)
	s.CopyToPV.Labels = keys(p.CopyLabels)
	return s, errors.Join(errs...)
}

// CapabilitiesOf returns the capabilities that matter to provisioning, without topology if the feature gate Topology is
// off.
func CapabilitiesOf(identity driver.Identity, gates features.Gates) provisioning.Capabilities {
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

// identity returns the unique name of this process for the volume attributes of PersistentVolumes.
func (o *Options) identity(driverName string) string {
	identity := fmt.Sprintf("%d-%d-%s", time.Now().UnixMilli(), rand.IntN(10000), driverName) //nolint:gosec // identifies processes, protects nothing
	if o.Node.Enabled {
		identity += "-" + o.Environment.NodeName
	}
	return identity
}

// Spread returns the time over which the instances of all nodes distribute writes that one of them is enough for.
func (o *Options) Spread() time.Duration {
	if o.Node.Enabled {
		return 10 * time.Second
	}
	return 0
}

// Address returns how to find the API server.
func (o *Options) Address() cluster.Address {
	c := &o.Connection
	env := &o.Environment
	a := cluster.Address{Master: c.Master, Context: c.Context, As: c.As}
	switch {
	case env.Kubeconfig != "" && (c.Kubeconfig == "" || !c.AsKubectl):
		a.Kubeconfigs = slices.DeleteFunc(filepath.SplitList(env.Kubeconfig), isEmpty)
	case c.Kubeconfig != "":
		a.Kubeconfigs = []string{c.Kubeconfig}
	case c.AsKubectl && c.Master == "" && !env.InCluster && env.Home != "":
		a.Kubeconfigs = []string{filepath.Join(env.Home, ".kube", "config")}
	}
	return a
}

// Tracer returns nil if traces are disabled.
func (o *Options) Tracer(ctx context.Context) (*trace.Tracer, error) {
	if o.Traces.Endpoint == "" {
		return nil, nil //nolint:nilnil // not wanted
	}
	cfg, errs := o.Traces.config(o.Environment)
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	cfg.Version = o.Version
	return trace.New(ctx, cfg)
}

// hasOperationsConnection reports whether Leases of operations have their own connection. Nodes are many, and have no
// large bursts.
func (o *Options) hasOperationsConnection() bool { return !o.Node.Enabled }

// Clients returns the clients of the API server, each with its rate limit.
func (o *Options) Clients(config *rest.Config) (*cluster.Clients, error) {
	config = rest.CopyConfig(config)
	config.Timeout = cmp.Or(o.RequestTimeout, config.Timeout)
	if len(o.AsGroups) > 0 {
		if config.Impersonate.UserName == "" { // The user can also come from the kubeconfig.
			return nil, errors.New("--as-group needs a user to impersonate: add --as")
		}
		config.Impersonate.Groups = o.AsGroups
	}
	c := cluster.ClientConfig{
		Version: o.Version, Provisioning: o.provisioningLimits(), OperationsConnection: o.hasOperationsConnection(),
	}
	if o.Capacity.Enabled {
		c.Capacity = o.capacityLimits()
	}
	return cluster.NewClients(config, c)
}

// DriverConfig describes the connection to the driver, without metrics and traces.
func (o *Options) DriverConfig() driver.Config {
	return driver.Config{
		Address: o.Connection.CSIAddress, Timeout: o.Work.Timeout, Timeouts: o.Work.Timeouts, Migrated: migrated,
		Node: o.Node.Enabled,
	}
}

// OperationsConfig describes the Leases of operations, without a holder. They are in the namespace of the leader lease,
// also without leader election.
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

// Ownership returns what decides in node deployment which node serves a claim.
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

// IsOwnPod reports whether this pod has that name in Leases.
func (o *Options) IsOwnPod(name string) bool {
	env := &o.Environment
	return name == election.PodName(env.PodName, env.AccountPod.Name, env.Hostname)
}
