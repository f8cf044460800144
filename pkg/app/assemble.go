package app

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/cloneprotect"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/driveraway"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/snapshotprotect"
	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// manageVolumes builds the controllers that create and delete volumes. node is nil in central mode.
func (r *components) manageVolumes(parts *shared.Parts, node *nodedeployment.Ownership) (err error) {
	work := &r.options.Work
	create := provisioner.Config{
		Parts: parts, Informers: r.informers, Driver: r.driver, LeaseEvents: r.recorder(), Operations: r.operationsConfig(),
		MayCall: r.mayCall, CreateTimeout: r.driver.CreateTimeout, Workers: work.creating(), MaxPerSource: work.MaxCreatesPerSource,
		SnapshotPolls: r.api.clients.SnapshotPolls,
	}
	remove := deleter.Config{Parts: parts, Informers: r.informers, Driver: r.driver, Workers: work.deleting()}
	if node != nil {
		node.Reader, node.Events = parts.Reader, parts.Events
		create.Ownership = node
	}
	if r.provisioner, err = provisioner.New(create); err != nil {
		return err
	}
	if r.options.Provisioning.QuietEvents {
		parts.Events.DropRepeated(r.provisioner.Progress)
	}
	remove.Creations = r.provisioner
	r.deleter, err = deleter.New(remove)
	return err
}

// addDriverAway adds the controller that records events while the driver is not connected.
func (r *components) addDriverAway() error {
	return r.addController(driveraway.New(driveraway.Config{
		Driver: r.name, Away: r.driver.Away, Waiting: r.provisioner.Waiting, Recorder: r.recorder(),
		Pod: &corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: r.options.podNamespace(), Name: r.holder.Pod()},
	}))
}

// sharedParts returns what the controllers of volumes and explain have in common. Call it after watchTopology.
func (r *components) sharedParts(ctx context.Context) *shared.Parts {
	gates := r.options.gates()
	reader := &lookup.Reader{
		Client: r.api.clients.Core, Snapshots: r.api.clients.Snapshot, Cache: r.informers, Settings: r.settings, Topologies: r.topologies(),
		DeletionClient: r.api.clients.Deletion,
		VACEnabled:     func() bool { return gates.VolumeAttributesClass },
		Node:           r.options.nodeName(), NodeTopology: r.nodeTopology,
	}
	if r.inTree != "" {
		reader.Translator = newTranslator(klog.FromContext(ctx))
	}
	recorder := events.NewRecorder(r.recorder(), r.events.Recorder(wellknown.EventComponent))
	return shared.New(reader, recorder, r.api.clients.Background, r.options.Work.RetryStart, r.options.Work.RetryMax)
}

// addSourceProtection adds the controllers that remove the finalizers from the sources of clones and restores.
func (r *components) addSourceProtection() error {
	var grants source.Grants
	if r.options.gates().CrossNamespaceVolumeDataSource {
		grants = r.informers.Grants
	}
	if r.capabilities.Clone {
		err := r.addController(cloneprotect.New(cloneprotect.Config{
			Driver: r.name, PV: r.informers.PV,
			Claims: r.informers, Client: r.api.clients.Core, Outstanding: r.provisioner, Grants: grants, Threads: r.options.Work.CloneWorkers,
			RetryStart: r.options.Work.RetryStart, RetryMax: r.options.Work.RetryMax, Spread: r.options.spread(),
		}))
		if err != nil {
			return err
		}
	}
	if r.capabilities.Snapshot && r.options.Work.SnapshotSweep > 0 {
		return r.addController(snapshotprotect.New(snapshotprotect.Config{
			Claims: r.informers, Client: r.api.clients.Core, Snapshots: r.api.clients.Snapshot, Discovery: r.api.clients.Core.Discovery(),
			Driver: r.name, Grants: grants, Outstanding: r.provisioner, OrphanLimit: r.options.Work.RetryMax,
			Interval: r.options.Work.SnapshotSweep, Spread: r.options.spread(),
		}))
	}
	return nil
}
