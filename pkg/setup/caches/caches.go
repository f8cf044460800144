package caches

import (
	"context"
	"sync"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodecache"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/secretcache"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/topologyinformer"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Caches are the shared informers of one driver's sidecar.
type Caches struct {
	// Informers watch claims, PersistentVolumes, StorageClasses and whatever else the driver needs.
	Informers *cluster.Informers
	// Topology has the topology of the driver's nodes. With --node-deployment, it has only this
	// node. Without that flag, it is nil if the driver has no topology and no capacity is published.
	Topology *topologyinformer.Index
	// Reader gathers the objects that the controllers decide on, from these caches and the API server.
	Reader *lookup.Reader
}

// New returns the caches for a driver, with the PVs and PVCs of all nodes. No request is sent before Run.
func New(ctx context.Context, o *options.Options, clients *cluster.Clients, identity driver.Identity) (*Caches, error) {
	return newCaches(ctx, o, clients, identity, false /* forOneNode */)
}

// ForSidecar is like New, but with --node-deployment the caches store only what this node needs.
func ForSidecar(
	ctx context.Context, o *options.Options, clients *cluster.Clients, identity driver.Identity,
) (*Caches, error) {
	return newCaches(ctx, o, clients, identity, o.Node.Enabled)
}

//nolint:contextcheck // Indexers take no context.
func newCaches(
	ctx context.Context, o *options.Options, clients *cluster.Clients, identity driver.Identity, forOneNode bool,
) (*Caches, error) {
	settings, err := o.Settings(identity)
	if err != nil {
		return nil, err
	}
	var translator provisioning.Translator
	if settings.InTree != "" {
		translator = options.NewTranslator(klog.FromContext(ctx))
	}
	cfg := informersConfig(o, clients, settings, translator)
	if forOneNode {
		cfg.Scope = newScope(klog.FromContext(ctx), o, identity, settings, translator)
	}

	informers, err := cluster.NewInformers(cfg)
	if err != nil {
		return nil, err
	}
	// This index finds a claim's PV even if it was named under earlier --volume-name-* flags.
	if err := informers.IndexPVsByClaim(settings.IsEarlierName); err != nil {
		return nil, err
	}

	var index *topologyinformer.Index
	switch {
	case o.Node.Enabled:
		index = topologyinformer.NewFixed(o.NodeName(), identity.Node.GetAccessibleTopology()).ReadLabelsWith(clients.Metadata)
	case settings.Capabilities.Topology, o.Capacity.Enabled:
		if index, err = topologyinformer.New(topologyConfig(clients, identity.Name)); err != nil {
			return nil, err
		}
		informers.Require("nodes and csinodes.storage.k8s.io", index.HasSynced, index.LastError)
	}

	gates := o.Gates()
	reader := &lookup.Reader{
		Client:           clients.Core,
		DeletionClient:   clients.Deletion,
		BeforeSaveClient: clients.BeforeSave,
		Snapshots:        clients.Snapshot,
		Cache:            informers,
		Scope:            cfg.Scope,
		Settings:         settings,
		Clock:            clients.Clock,
		Secrets:          secretcache.New(o.Connection.SecretCacheTTL, o.Connection.SecretCacheMaxEntries),
		Translator:       translator,
		VACEnabled:       func() bool { return gates.VolumeAttributesClass },
		Node:             o.NodeName(),
	}
	if o.Node.Enabled {
		reader.NodeTopology = identity.Node.GetAccessibleTopology()
	}
	if settings.Capabilities.Topology {
		reader.Topologies = index
	}
	return &Caches{Informers: informers, Topology: index, Reader: reader}, nil
}

func newScope(
	logger klog.Logger, o *options.Options, identity driver.Identity,
	settings provisioning.Settings, translator provisioning.Translator,
) *nodecache.Scope {
	scope := nodecache.NewScope(provisioning.Instance{
		Settings:   settings,
		Translator: translator,
		Node:       o.NodeName(),
		Topology:   identity.Node.GetAccessibleTopology(),
	})
	if o.Node.PVLabelFilter {
		scope.SelectPVs(logger, o.Node.Cleanup)
	}
	return scope
}

func informersConfig(
	o *options.Options, clients *cluster.Clients, settings provisioning.Settings, translator provisioning.Translator,
) cluster.InformersConfig {
	c := cluster.InformersConfig{
		Client:              clients.Caches,
		Driver:              settings.Driver,
		InTree:              settings.InTree,
		Attachments:         settings.Capabilities.PublishUnpublish,
		OptionalAttachments: !o.Node.Enabled, // Watching them on every node is too expensive.
		NoStandby:           !o.Election.Enabled,
		FromWatchCache:      o.Node.Enabled,
		NoStreamingLists:    clients.NoStreamingLists,
		LastApplied:         settings.CreateMetadata.Annotations.Has(wellknown.AnnLastApplied),
	}
	if translator != nil {
		c.Handle = provisioning.HandleOf(settings.Driver, translator)
	}
	if settings.CrossNamespace {
		c.Grants = clients.Grants
	}
	return c
}

func topologyConfig(clients *cluster.Clients, driverName string) topologyinformer.Config {
	return topologyinformer.Config{
		Driver:           driverName,
		Client:           clients.Core,
		Metadata:         clients.Metadata,
		NoStreamingLists: clients.NoStreamingLists,
	}
}

// Run fills the caches and keeps them current until ctx ends.
func (c *Caches) Run(ctx context.Context) {
	var running sync.WaitGroup
	// With --node-deployment, Reader.Node is set, and the topology is fixed and needs no watch.
	if c.Topology != nil && c.Reader.Node == "" {
		running.Go(func() { c.Topology.Run(ctx) })
	}
	c.Informers.Run(ctx)
	running.Wait()
}
