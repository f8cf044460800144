package app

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

// gates returns the resolved feature gates; Validate has found nothing wrong with them.
func (o *Options) gates() features.Gates {
	gates, _, _ := features.Resolve(o.Connection.FeatureGates)
	return gates
}

// nodeName returns the name of this node in node deployment, "" in central mode.
func (o *Options) nodeName() string {
	if !o.Node.Enabled {
		return ""
	}
	return o.Environment.nodeName
}

// leaseNamespace returns the namespace of the leader lease, never empty.
func (o *Options) leaseNamespace() string {
	return cmp.Or(o.Election.Namespace, o.podNamespace())
}

// podNamespace returns the namespace of this pod, never empty.
func (o *Options) podNamespace() string {
	return cmp.Or(o.Environment.podNamespace, o.Environment.accountNamespace, metav1.NamespaceDefault)
}

// holder returns the identity of this process in leases. The error says why leases of an earlier process of this pod
// can be taken over only after they expire.
func (o *Options) holder(driverName string) (election.Holder, error) {
	env := &o.Environment
	return election.NewHolder(driverName, election.PodName(env.podName, env.accountPod.Name, env.hostname),
		env.accountPod.UID)
}

// settings returns the settings of the controllers of volumes for a driver.
func (o *Options) settings(identity driver.Identity) (provisioning.Settings, error) {
	var errs []error
	keys := func(patterns []string) volume.Keys {
		parsed, err := volume.ParseKeys(patterns)
		errs = append(errs, err)
		return parsed
	}
	p, gates := &o.Provisioning, o.gates()
	s := p.Settings
	s.Driver = identity.Name
	s.InTree = inTreeName(identity.Name)
	s.Identity = o.identity(identity.Name)
	s.Capabilities = capabilitiesOf(identity, gates)
	s.CrossNamespace = gates.CrossNamespaceVolumeDataSource
	s.CreateMetadata.Annotations = keys(p.CreateAnnotations)
	s.CreateMetadata.Labels = keys(p.CreateLabels)
	s.CopyToPV.Annotations = keys(p.CopyAnnotations)
	s.CopyToPV.Labels = keys(p.CopyLabels)
	return s, errors.Join(errs...)
}

// capabilitiesOf returns the capabilities that matter to provisioning, without topology if the feature gate Topology is
// off.
func capabilitiesOf(identity driver.Identity, gates features.Gates) provisioning.Capabilities {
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
		identity += "-" + o.Environment.nodeName
	}
	return identity
}

// spread returns the time over which the instances of all nodes distribute writes that one of them is enough for.
func (o *Options) spread() time.Duration {
	if o.Node.Enabled {
		return 10 * time.Second
	}
	return 0
}

// address returns how to find the API server.
func (o *Options) address() cluster.Address {
	c, env := &o.Connection, &o.Environment
	a := cluster.Address{Master: c.Master, Context: c.context, As: c.as}
	switch {
	case env.kubeconfig != "" && (c.Kubeconfig == "" || !c.asKubectl):
		a.Kubeconfigs = slices.DeleteFunc(filepath.SplitList(env.kubeconfig), isEmpty)
	case c.Kubeconfig != "":
		a.Kubeconfigs = []string{c.Kubeconfig}
	case c.asKubectl && c.Master == "" && !env.inCluster && env.home != "":
		a.Kubeconfigs = []string{filepath.Join(env.home, ".kube", "config")}
	}
	return a
}

// tracer returns nil if traces are disabled.
func (o *Options) tracer(ctx context.Context) (*trace.Tracer, error) {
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

// clients returns the clients of the API server, each with its rate limit.
func (o *Options) clients(config *rest.Config) (*cluster.Clients, error) {
	c := cluster.ClientConfig{Version: o.Version, Provisioning: o.provisioningLimits()}
	if o.Capacity.Enabled {
		c.Capacity = o.capacityLimits()
	}
	return cluster.NewClients(config, c)
}

// driverConfig describes the connection to the driver, without metrics and traces.
func (o *Options) driverConfig() driver.Config {
	return driver.Config{
		Address: o.Connection.CSIAddress, Timeout: o.Work.Timeout, Timeouts: o.Work.Timeouts, Migrated: migrated,
		Node: o.Node.Enabled,
	}
}

// operationsConfig describes the Leases of operations, without a holder. They are in the namespace of the leader lease,
// also without leader election.
func (o *Options) operationsConfig(clients *cluster.Clients, driverName string) *operations.Config {
	return &operations.Config{
		Leases:    clients.Operations.CoordinationV1().Leases(o.leaseNamespace()),
		LeaseName: election.LeaseName(driverName),
		Driver:    driverName,
		Node:      o.nodeName(),
		Exclusive: o.Election.Enabled,
		ReadOnly:  !o.Work.OperationLeases,
		Labels:    o.Election.Labels,
	}
}

// ownership returns what decides in node deployment which node serves a claim.
func (o *Options) ownership(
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
