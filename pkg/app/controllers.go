package app

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/history"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/topologyinformer"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/cloneprotect"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/driveraway"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/settingwatch"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/snapshotprotect"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/caches"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// builder constructs the sidecar's controllers once the CSI driver is connected, and gives each one
// its API clients, informers and options.
type builder struct {
	*sidecar
	driver    *driver.Driver
	informers *cluster.Informers
	reader    *lookup.Reader
	settings  provisioning.Settings
	// holder identifies this process as the holder of Leases.
	holder process.SimulatedHolder
	// background lists the tasks that run whether or not this process is the leader. They start
	// before the controllers and stop after them.
	background []task
}

// task is a named function that runs until its context ends.
type task struct {
	name string
	run  func(context.Context)
}

// newHolder returns this process's identity for Leases. It also tries to take a lock within the pod.
// If it gets the lock, any process that held the lock earlier has exited, so the Leases of that
// process can be taken over at once.
func (s *sidecar) newHolder(ctx context.Context, d *driver.Driver) process.SimulatedHolder {
	if simulation := process.Simulated(ctx); simulation != nil {
		return simulation.Holder // A test simulates this process.
	}
	holder, err := s.options.Holder(d.Identity().Name)
	if err != nil {
		klog.FromContext(ctx).V(2).Info("Leases of an earlier process of this pod can be taken over only after they expire",
			"reason", err.Error())
	}
	return holder
}

func newBuilder(ctx context.Context, s *sidecar, d *driver.Driver, c *caches.Caches) *builder {
	return &builder{
		sidecar:    s,
		driver:     d,
		informers:  c.Informers,
		reader:     c.Reader,
		settings:   c.Reader.Settings,
		holder:     s.newHolder(ctx, d),
		background: []task{{"caches", c.Run}},
	}
}

// volumeControllers returns the controller that creates volumes and the one that deletes them. Both
// notify storageCapacity of created and deleted volumes.
func (b *builder) volumeControllers(
	ctx context.Context, storageCapacity capacityController,
) (*provisioner.Controller, controller, error) {
	work := &b.options.Work
	recorder := events.NewRecorder(b.recorder(), b.events.Recorder(wellknown.EventComponent))
	parts := shared.New(b.reader, recorder, b.clients.Background, work.RetryStart, work.RetryMax)
	parts.Tracer = b.tracer
	parts.Registerer = b.registry
	parts.Gate = b.gate
	parts.Deletions.Timeout = cmp.Or(work.Timeouts.Delete, work.Timeout)
	parts.WithMigrated = driver.WithMigrated
	parts.Observer = storageCapacity

	ownership, err := b.ownership(ctx, recorder)
	if err != nil {
		return nil, nil, err
	}
	records := b.operationsConfig()
	records.Versions = b.informers.Versions
	pvHistory := history.Reader{Client: b.clients.Caches, Owns: b.reader.Instance().Owns}
	creation, err := provisioner.New(provisioner.Config{
		Parts:         parts,
		Informers:     b.informers,
		Driver:        b.driver,
		LeaseEvents:   b.recorder(),
		Pod:           b.pod(),
		Operations:    records,
		History:       history.NewInquirer(pvHistory.Existed),
		SnapshotPolls: b.clients.SnapshotPolls,
		Ownership:     ownership,
		Labeler:       b.labeler(),
		MayCall:       b.mayCall,
		CreateTimeout: b.driver.CreateTimeout,
		Workers:       work.Creating(),
		MaxPerSource:  work.MaxCreatesPerSource,
	})
	if err != nil {
		return nil, nil, err
	}
	if b.options.Provisioning.QuietEvents {
		recorder.DropRepeated(creation.Progress)
	}

	deletion, err := deleter.New(deleter.Config{
		Parts:       parts,
		Informers:   b.informers,
		Driver:      b.driver,
		Provisioner: creation,
		Workers:     work.Deleting(),
		Pod:         b.pod(),
	})
	return creation, deletion, err
}

// capacityController is a controller that needs to know about created and deleted volumes.
type capacityController interface {
	controller
	shared.Observer
}

// noCapacity is the capacityController without --enable-capacity.
type noCapacity struct {
	disabled
	shared.NoObserver
}

// capacity returns the controller that publishes CSIStorageCapacity objects. It asks the API server
// for the owner of those objects, such as the sidecar's Deployment.
func (b *builder) capacity(ctx context.Context, topology *topologyinformer.Index) (capacityController, error) {
	o := b.options.Capacity
	env := b.options.Environment
	if !o.Enabled {
		return noCapacity{}, nil
	}
	if !b.driver.Identity().Controller.Has(csi.ControllerServiceCapability_RPC_GET_CAPACITY) {
		klog.FromContext(ctx).Info(
			"Warning about storage capacity: the driver lacks the capability GET_CAPACITY, calling GetCapacity anyway")
	}

	// The lookup avoids the capacity client. After the owner was deleted, writes of objects that still
	// name it can use up that client's rate limit.
	findOwner := func(ctx context.Context) (*metav1.OwnerReference, error) {
		return cluster.Owner(ctx, cluster.OwnerConfig{
			Metadata:  b.clients.Metadata,
			Discovery: b.clients.Core.Discovery(),
			Namespace: env.Namespace,
			Pod:       env.PodName,
			Level:     o.OwnerLevel,
		})
	}
	owner, err := findOwner(ctx)
	if err != nil {
		return nil, fmt.Errorf("storage capacity: %w", err)
	}

	objects, err := capacity.NewObjects(capacity.ObjectsConfig{ //nolint:contextcheck // Indexers take no context.
		Client:           b.clients.Capacity,
		DriverName:       b.settings.Driver,
		Namespace:        env.Namespace,
		ManagedBy:        capacity.ManagedBy(b.options.NodeName()),
		NoStreamingLists: b.clients.NoStreamingLists,
	})
	if err != nil {
		return nil, fmt.Errorf("storage capacity: %w", err)
	}
	// Only the capacity controller waits for this cache, so provisioning works even if it never syncs.
	b.background = append(b.background, task{"capacity objects", objects.RunWithContext})
	metrics, err := capacity.NewMetrics(b.kubeRegistry.Register)
	if err != nil {
		return nil, fmt.Errorf("storage capacity: %w", err)
	}

	return capacity.New(capacity.Config{
		Driver:                   b.driver,
		Segments:                 topology,
		Classes:                  b.informers,
		Objects:                  objects,
		Owner:                    owner,
		FindOwner:                findOwner,
		PollInterval:             o.PollInterval,
		Threads:                  o.Workers,
		ForImmediateBinding:      o.ImmediateBinding,
		RespectAllowedTopologies: o.RespectAllowedTopologies,
		TopologyOptional:         b.settings.TopologyOptional || !b.settings.Capabilities.Topology,
		RetryStart:               b.options.Work.RetryStart,
		RetryMax:                 b.options.Work.RetryMax,
		Gate:                     b.gate,
		Metrics:                  metrics,
		Recorder:                 b.events.Recorder(wellknown.EventComponent),
	})
}

// cloneProtection returns the controller that removes the finalizer from the source PVC of a clone.
func (b *builder) cloneProtection(provision *provisioner.Controller) (controller, error) {
	if !b.settings.Capabilities.Clone {
		return disabled{}, nil
	}
	return cloneprotect.New(cloneprotect.Config{
		Driver:      b.settings.Driver,
		PV:          b.informers.PV,
		Claims:      b.informers,
		Client:      b.clients.Core,
		Outstanding: provision,
		Grants:      b.grants(),
		Threads:     b.options.Work.CloneWorkers,
		RetryStart:  b.options.Work.RetryStart,
		RetryMax:    b.options.Work.RetryMax,
		Spread:      b.options.Spread(),
	})
}

// auxiliaryControllers combines snapshotProtection with two controllers that only record events. One
// warns while the driver is disconnected, and the other warns about mistaken settings on
// StorageClasses and PVCs.
func (b *builder) auxiliaryControllers(provision *provisioner.Controller) (controller, error) {
	snapshots, err := b.snapshotProtection()
	if err != nil {
		return nil, err
	}

	driverWarnings, err := driveraway.New(driveraway.Config{
		Driver:   b.settings.Driver,
		Away:     b.driver.Away,
		Waiting:  provision.Waiting,
		Recorder: b.recorder(),
		Pod:      b.pod(),
		Limit:    b.driverAwayLimit(),
	})
	if err != nil {
		return nil, err
	}

	settingWarnings, err := settingwatch.New(settingwatch.Config{
		Settings: b.settings,
		Cache:    b.informers,
		Recorder: b.events.Recorder(wellknown.EventComponent),
		Node:     b.reader.Node,
		Spread:   b.options.Spread(),
	})
	if err != nil {
		return nil, err
	}

	// The cleanup after lost nodes has its own Lease, so it is added to the background tasks instead.
	return controllers{snapshots, driverWarnings, settingWarnings}, b.addNodeCleanup()
}

// snapshotProtection returns the controller that periodically removes the finalizers that restores
// have left behind on VolumeSnapshots.
func (b *builder) snapshotProtection() (controller, error) {
	if !b.settings.Capabilities.Snapshot || b.options.Work.SnapshotSweep <= 0 {
		return disabled{}, nil
	}
	return snapshotprotect.New(snapshotprotect.Config{
		Driver:    b.settings.Driver,
		Claims:    b.informers,
		Client:    b.clients.Core,
		Snapshots: b.clients.Snapshot,
		Discovery: b.clients.Core.Discovery(),
		Grants:    b.grants(),
		Interval:  b.options.Work.SnapshotSweep,
		Spread:    b.options.Spread(),
	})
}

// syncCaches starts the background tasks and waits until the shared informers have synced.
func (b *builder) syncCaches(ctx context.Context) error {
	b.addReady("caches", func() error {
		if missing := b.informers.Missing(); len(missing) > 0 {
			return fmt.Errorf("not synced yet: %s", strings.Join(missing, "; "))
		}
		return nil
	})
	for _, task := range b.background {
		b.group.Go(ctx, task.name, func(ctx context.Context) error {
			task.run(ctx)
			return nil
		})
	}
	b.group.Go(ctx, "cache check", b.informers.Supervise)
	return b.informers.WaitForSync(ctx)
}

// grants returns the lookup for ReferenceGrants, or nil if cross-namespace data sources are disabled.
func (b *builder) grants() source.Grants {
	if !b.settings.CrossNamespace {
		return nil
	}
	return b.informers.Grants
}

// pod returns a reference to the pod of this process, for events.
func (b *builder) pod() *corev1.ObjectReference {
	env := &b.options.Environment
	namespace := cmp.Or(env.PodNamespace, env.AccountNamespace, env.Namespace, b.options.PodNamespace())
	return &corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: namespace, Name: b.holder.Pod()}
}

// recorder returns the event recorder for PVCs, whose source component is named after the driver.
func (b *builder) recorder() record.EventRecorder {
	return b.events.Recorder(events.Component(b.settings.Driver, b.options.Environment.Hostname))
}
