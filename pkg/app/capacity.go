package app

import (
	"context"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
)

// capacityController returns the controller of CSIStorageCapacity objects, nil if it is not enabled. It reads the owner of the objects from
// the API server.
func (r *components) capacityController(ctx context.Context) (*capacity.Controller, error) {
	o, namespace := r.options.Capacity, r.options.Environment.namespace
	if !o.Enabled {
		return nil, nil //nolint:nilnil // not wanted
	}
	if !r.driver.Identity().Controller.Has(csi.ControllerServiceCapability_RPC_GET_CAPACITY) {
		klog.FromContext(ctx).Info("Warning about storage capacity: the driver lacks the capability GET_CAPACITY, calling GetCapacity nevertheless")
	}
	clients := r.api.clients
	owner, err := cluster.Owner(ctx, cluster.OwnerConfig{
		Metadata: clients.Metadata, Discovery: clients.Capacity.Discovery(), Namespace: namespace, Pod: r.options.Environment.podName, Level: o.OwnerLevel,
	})
	if err != nil {
		return nil, fmt.Errorf("storage capacity: %w", err)
	}
	objects, err := capacity.NewObjects(capacity.ObjectsConfig{ //nolint:contextcheck // an index of a cache has no context
		Client: clients.Capacity, DriverName: r.name, Namespace: namespace,
		ManagedBy: capacity.ManagedBy(r.options.nodeName()),
	})
	if err != nil {
		return nil, fmt.Errorf("storage capacity: %w", err)
	}
	// Only the capacity controller waits for this cache: claims are served even if the objects cannot be read.
	r.background = append(r.background, task{"capacity objects", objects.RunWithContext})
	metrics, err := capacity.NewMetrics(r.metrics.Register)
	if err != nil {
		return nil, fmt.Errorf("storage capacity: %w", err)
	}
	return capacity.New(capacity.Config{
		Driver: r.driver, Segments: r.index, Classes: r.informers, Objects: objects, Owner: owner,
		PollInterval: o.PollInterval, Threads: o.Workers, ForImmediateBinding: o.ImmediateBinding,
		RespectAllowedTopologies: o.RespectAllowedTopologies,
		RetryStart:               r.options.Work.RetryStart, RetryMax: r.options.Work.RetryMax,
		Gate: r.gate, Metrics: metrics,
	})
}
