package app

import (
	"context"
	"errors"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/features"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/segments"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// components are the parts of a sidecar for one driver.
type components struct {
	options   *Options
	api       *api
	metrics   metrics.KubeRegistry
	driver    *driver.Driver
	events    *cluster.Events
	informers *cluster.Informers
	index     *segments.Index // only with this node in node deployment; nil without topology and capacity
	// name is the driver's name, inTree that of the in-tree plugin that it replaces, empty for none.
	name, inTree string
	capabilities provisioning.Capabilities
	settings     provisioning.Settings
	holder       process.Holder // identifies this process in leases
	nodeTopology *csi.Topology  // of this node; nil in central mode
	provisioner  *provisioner.Controller
	deleter      *deleter.Controller
	others       []controller
	// leader is set before the controllers run; nil without leader election.
	leader *process.Leader
	// background tasks start before the controllers and end after them.
	background []task
}

// task runs until its context ends.
type task struct {
	name string
	run  func(context.Context)
}

// controller is implemented by all controllers. Run starts no new work after stop has ended, and cancels running work with work.
type controller interface {
	Run(stop, work context.Context) error
}

// newComponents builds what depends only on the options and the identity of the driver: settings, events and caches.
func newComponents(ctx context.Context, o *Options, api *api, identity driver.Identity) (*components, error) {
	r := &components{
		options: o, api: api, events: cluster.NewEvents(ctx, api.clients.Events),
		name: identity.Name, inTree: inTreeName(identity.Name), capabilities: capabilitiesOf(identity, o.gates()),
	}
	var err error
	if r.settings, err = o.settings(); err != nil {
		return nil, err
	}
	r.settings.Driver, r.settings.InTree, r.settings.Capabilities, r.settings.Identity = r.name, r.inTree, r.capabilities, o.identity(r.name)
	r.informers, err = cluster.NewInformers(r.informersConfig()) //nolint:contextcheck // an index of a cache has no context
	if err != nil {
		return nil, err
	}
	r.background = append(r.background, task{"caches", r.informers.Run})
	return r, nil
}

func (r *components) informersConfig() cluster.InformersConfig {
	c := cluster.InformersConfig{
		Client: r.api.clients.Caches, Driver: r.name, InTree: r.inTree,
		Attachments:         r.capabilities.PublishUnpublish,
		OptionalAttachments: !r.options.Node.Enabled, // too expensive on every node
		NoStandby:           !r.options.Election.Enabled,
	}
	if r.inTree != "" {
		c.Handle = provisioning.HandleOf(r.name, newTranslator(klog.Background()))
	}
	c.LastApplied = r.settings.CreateMetadata.Annotations.Has(wellknown.AnnLastApplied)
	if r.options.gates().CrossNamespaceVolumeDataSource {
		c.Gateway = r.api.clients.Gateway
	}
	return c
}

// capabilitiesOf returns the capabilities that matter to provisioning, without topology if the feature gate Topology is off.
func capabilitiesOf(identity driver.Identity, gates features.Gates) provisioning.Capabilities {
	return provisioning.Capabilities{
		ControllerService:     identity.Plugin.Has(csi.PluginCapability_Service_CONTROLLER_SERVICE),
		Topology:              gates.Topology && identity.Plugin.Has(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS),
		CreateDeleteVolume:    identity.Controller.Has(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME),
		Snapshot:              identity.Controller.Has(csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT),
		Clone:                 identity.Controller.Has(csi.ControllerServiceCapability_RPC_CLONE_VOLUME),
		Modify:                identity.Controller.Has(csi.ControllerServiceCapability_RPC_MODIFY_VOLUME),
		PublishUnpublish:      identity.Controller.Has(csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME),
		SingleNodeMultiWriter: identity.Controller.Has(csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER),
	}
}

// addController adds a controller unless err is set, and returns err.
func (r *components) addController(c controller, err error) error {
	if err == nil {
		r.others = append(r.others, c)
	}
	return err
}

// recorder returns the recorder of events about claims.
func (r *components) recorder() record.EventRecorder {
	return r.events.Recorder(cluster.Component(r.name, r.options.Environment.hostname))
}

// gate blocks while no new work may start: the driver is not connected, or the leader lease may have expired.
func (r *components) gate(ctx context.Context) error {
	if r.leader != nil {
		if err := r.leader.Gate(ctx); err != nil {
			return err
		}
	}
	return r.driver.Gate(ctx)
}

// mayCall returns an error if a call of the driver would not be sent.
func (r *components) mayCall() error {
	if !r.driver.Ready() {
		return errors.New("the driver is not connected")
	}
	return r.driver.MayCall()
}

// work runs the controllers until stop has ended and their work is done. With leader election it runs while the lease is held.
func (r *components) work(stop, work context.Context) error {
	var reading sync.WaitGroup
	reading.Go(func() { r.informers.CatchUp(stop) })
	defer reading.Wait()
	return runAll(stop, work, append([]controller{r.provisioner, r.deleter}, r.others...))
}

// runAll runs the controllers concurrently and returns when all have ended. If one fails or panics, it stops the others, so that
// all of them are started again.
func runAll(stop, work context.Context, controllers []controller) error {
	stop, fail := context.WithCancelCause(stop)
	defer fail(context.Canceled)
	errs := make([]error, len(controllers))
	var running sync.WaitGroup
	for i, c := range controllers {
		running.Go(func() {
			if errs[i] = loop.Guard(work, "controllers", func() error { return c.Run(stop, work) }); errs[i] != nil {
				fail(errs[i])
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}
