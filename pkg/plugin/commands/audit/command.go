package audit

import (
	"context"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

const auditHelp = `Compare the volumes that the driver lists with the cluster's PersistentVolumes.
The output shows volumes without a PersistentVolume, and PersistentVolumes whose
volume the driver does not list. The command changes nothing. The driver must
have the LIST_VOLUMES capability, and its socket must be reachable.

Usage: kubectl csi-provisioner audit [flags]

In the sidecar's container, it takes the arguments of the running process. With
--node-deployment, it compares only the volumes of this node. It exits with 0
if the comparison was possible, whatever it found, with 1 if not, and with 2 if
the command line is invalid.`

// command is the command audit. It has no flags beyond those that all commands share.
type command struct{ query.Base }

// NewCommand returns the command audit of csi-provisioner. Only package app can use it.
func NewCommand(o *options.Options) query.Command {
	const short = "Compare the driver's volumes with the PersistentVolumes"
	c := &command{Base: query.NewBase(o, 10*time.Minute, "audit", short, auditHelp)}
	c.AddShared()
	return c
}

// Answer implements query.Command. It connects to the cluster and the driver, and runs the audit.
func (c *command) Answer(ctx context.Context) (query.Answer, error) {
	c.AdoptProcess()

	clients, err := query.ReadOnlyClients(ctx, c.Options)
	if err != nil {
		return nil, err
	}

	identity, connection, err := c.ConnectDriver(ctx)
	if err != nil {
		return nil, err
	}
	defer connection.Close()
	if !identity.Controller.Has(csi.ControllerServiceCapability_RPC_LIST_VOLUMES) {
		return nil, fmt.Errorf("driver %s lacks the capability LIST_VOLUMES: its volumes cannot be listed", identity.Name)
	}

	settings, err := c.Settings(identity)
	if err != nil {
		return nil, err
	}
	cfg := Config{
		Driver:               identity.Name,
		InTree:               settings.InTree,
		Volumes:              connection,
		Client:               clients.Core,
		VolumeNamePrefix:     settings.VolumeNamePrefix,
		VolumeNameUUIDLength: settings.VolumeNameUUIDLength,
	}
	migration := newMigration(options.NewTranslator(klog.FromContext(ctx)))
	if cfg.InTree != "" {
		cfg.ToCSI = migration.toCSI
	}
	if c.Node.Enabled {
		// The driver on this node lists only the volumes that are accessible from the node.
		cfg.Reachable = func(pv *corev1.PersistentVolume) (bool, error) {
			return topology.Accessible(pv.Spec.NodeAffinity, identity.Node.GetAccessibleTopology())
		}
	}

	report, err := Run(ctx, cfg)
	if err != nil {
		return nil, err
	}

	listsPublishedNodes := identity.Controller.Has(csi.ControllerServiceCapability_RPC_LIST_VOLUMES_PUBLISHED_NODES)
	notes := append(migration.notes(), auditNotes(report, listsPublishedNodes)...)
	return auditAnswer{Version: query.ReportVersion, Report: report, Notes: notes}, nil
}
