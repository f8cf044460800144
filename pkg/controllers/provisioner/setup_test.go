package provisioner

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapfake "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned/fake"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/history"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// setup configures both controllers.
type setup = kit.Setup

func newSetup(api *apiServer) setup {
	return setup{
		Cache: api, Snapshots: &snapfake.Clientset{},
		Settings:      provisioning.Settings{Driver: driverName, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1, Capabilities: allCapabilities()},
		CreateWorkers: 2, DeleteWorkers: 2, RetryStart: time.Second, RetryMax: 5 * time.Minute, Timeout: 10 * time.Second,
		MayCall:    func() error { return nil },
		Operations: &operations.Config{LeaseName: "driver-example-com", Driver: driverName, Exclusive: true, SamePod: func(string) bool { return true }},
	}
}

// withoutRecords stands for --operation-leases=false.
func withoutRecords(cfg *setup) { cfg.Operations.ReadOnly = true }

// build returns both controllers. They use the API server as their Informers.
func build(s setup, api *apiServer) (*Controller, *deleter.Controller, error) {
	parts := s.Parts()
	cfg := Config{
		Parts: parts, Informers: api, Driver: s.Driver, LeaseEvents: s.Recorder, Operations: s.Operations,
		History:       history.NewInquirer(nil), // The world replaces it.
		SnapshotPolls: s.Snapshots, MayCall: s.MayCall, CreateTimeout: s.TimeoutOf, Workers: s.CreateWorkers, MaxPerSource: s.MaxCreatesPerSource,
	}
	if s.Node != nil {
		cfg.Ownership = s.Ownership(parts)
	}
	c, err := New(cfg)
	if err != nil {
		return nil, nil, err
	}
	if s.QuietEvents {
		parts.Events.DropRepeated(c.Progress)
	}
	d, err := deleter.New(deleter.Config{Parts: parts, Informers: api, Driver: s.Driver, Provisioner: c, Workers: s.DeleteWorkers})
	return c, d, err
}

// inTreeName is the in-tree plugin that the driver replaces in some tests.
const inTreeName = "kubernetes.io/legacy"

func anyState(provisioning.State) bool { return true }

// uncertain returns the state of a claim whose first call had no final answer.
func uncertain(claim *corev1.PersistentVolumeClaim) provisioning.State {
	plan := &provisioning.Plan{Claim: claim, Class: fixture.Class("fast").Obj(), Request: &csi.CreateVolumeRequest{Name: "pvc-" + string(claim.UID)}}
	return provisioning.Uncertain{Plan: plan, Calls: provisioning.Calls{Unanswered: true}}
}

// unsaved returns the state of a claim whose PersistentVolume is about to be created for the volume with the handle.
func unsaved(claim *corev1.PersistentVolumeClaim, pvName, handle string) provisioning.State {
	op, _ := provisioning.OperationOf(uncertain(claim))
	return provisioning.Unsaved{Operation: op, PV: fixture.PV(pvName).Obj(), Handle: handle}
}

// TestMain makes the times of retries exact. A test of how long a claim waits must use withJitter.
func TestMain(m *testing.M) {
	loop.DisableJitter()
	m.Run()
}
