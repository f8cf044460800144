package app

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
)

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

// api holds the clients of the API server.
type api struct {
	clients *cluster.Clients
	tracer  *trace.Tracer // nil without traces
}

// newAPI reads the kubeconfig and makes the clients. It sends no request.
func (o *Options) newAPI(ctx context.Context) (*api, error) {
	config, err := cluster.RESTConfig(ctx, o.address())
	if err != nil {
		return nil, err
	}
	tracer, err := o.tracer(ctx)
	if err != nil {
		klog.FromContext(ctx).Error(err, "Continuing without traces; check the OTEL_* environment variables")
	}
	if tracer != nil {
		config.Wrap(tracer.Transport)
	}
	clients, err := o.clients(config)
	return &api{clients: clients, tracer: tracer}, err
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
		Address: o.Connection.CSIAddress, Timeout: o.Work.Timeout, Timeouts: o.Work.Timeouts, Migrated: migrated, Node: o.Node.Enabled,
	}
}
