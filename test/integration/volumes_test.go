package integration

import (
	"context"
	"errors"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/history"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// volumeControllers are the controllers that create and delete volumes.
type volumeControllers struct {
	*provisioner.Controller
	deleter *deleter.Controller
}

func newVolumeControllers(cfg kit.Setup, informers *cluster.Informers) (*volumeControllers, error) {
	parts := cfg.Parts()
	if cfg.Operations != nil {
		cfg.Operations.Versions = informers.Versions
	}
	pvHistory := history.Reader{Client: cfg.Client, Owns: parts.Reader.Instance().Owns}
	create := provisioner.Config{
		Parts: parts, Informers: informers, Driver: cfg.Driver, LeaseEvents: cfg.Recorder, Operations: cfg.Operations,
		History:       history.NewInquirer(pvHistory.Existed),
		SnapshotPolls: cfg.Snapshots, MayCall: func() error { return nil },
		CreateTimeout: cfg.TimeoutOf, Workers: cfg.CreateWorkers, MaxPerSource: cfg.MaxCreatesPerSource,
	}
	if cfg.Node != nil {
		create.Ownership = cfg.Ownership(parts)
	}
	p, err := provisioner.New(create)
	if err != nil {
		return nil, err
	}
	d, err := deleter.New(deleter.Config{Parts: parts, Informers: informers, Driver: cfg.Driver, Provisioner: p, Workers: cfg.DeleteWorkers})
	return &volumeControllers{Controller: p, deleter: d}, err
}

// Run runs both and returns when both have ended.
func (v *volumeControllers) Run(stop, work context.Context) error {
	deleted := make(chan error, 1)
	go func() { deleted <- v.deleter.Run(stop, work) }()
	return errors.Join(v.Controller.Run(stop, work), <-deleted)
}
