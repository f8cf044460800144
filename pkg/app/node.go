package app

import (
	"context"
	"math/rand/v2"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/segments"
)

// nodeDeployment configures the components for the node of the driver. It returns nil in central mode.
func (r *components) nodeDeployment(ctx context.Context) (*nodedeployment.Ownership, error) {
	if !r.options.Node.Enabled {
		return nil, nil //nolint:nilnil // central mode
	}
	node, err := r.serveNode(ctx, r.driver.Identity().Node, r.driver)
	if err != nil || !node.ImmediateBinding {
		return node, err
	}
	peers, err := cluster.NewDriverNodes(r.api.clients.Core, r.name) //nolint:contextcheck // nothing runs yet; what does later has its own
	if err != nil {
		return nil, err
	}
	node.Peers = peers
	r.background = append(r.background, task{"peers", peers.Run})
	return node, nil
}

// serveNode configures the components for the node that info describes.
func (r *components) serveNode(ctx context.Context, info *csi.NodeGetInfoResponse, capacity nodedeployment.CapacityGetter) (*nodedeployment.Ownership, error) {
	logger, o := klog.FromContext(ctx), r.options.Node
	name := r.options.nodeName()
	r.nodeTopology = info.GetAccessibleTopology()
	if warning := nodedeployment.TopologyWarning(r.nodeTopology, r.capabilities.Topology); warning != "" {
		logger.Info("Warning about node deployment", "warning", warning)
	}
	logger.Info("Serving one node", "node", klog.KRef("", name), "nodeID", info.GetNodeId(), "topology", r.nodeTopology.GetSegments())
	contention, err := nodedeployment.NewContention(nodedeployment.ContentionConfig{Base: o.BaseDelay, Max: o.MaxDelay, Random: rand.Float64})
	if err != nil {
		return nil, err
	}
	r.index = segments.NewFixed(name, r.nodeTopology) //nolint:contextcheck // it calls nothing yet
	return &nodedeployment.Ownership{
		Contention: contention, Driver: capacity, ImmediateBinding: o.ImmediateBinding,
		RetryStart: r.options.Work.RetryStart, RetryMax: r.options.Work.RetryMax,
	}, nil
}

// watchTopology builds the index of Nodes and CSINodes if topology or capacity needs it.
func (r *components) watchTopology() (err error) {
	if r.options.Node.Enabled || (!r.capabilities.Topology && !r.options.Capacity.Enabled) {
		return nil
	}
	r.index, err = segments.New(segments.Config{Driver: r.name, Client: r.api.clients.Core, Metadata: r.api.clients.Metadata})
	if err != nil {
		return err
	}
	r.informers.Require("nodes and csinodes.storage.k8s.io", r.index.HasSynced, r.index.LastError)
	r.background = append(r.background, task{"topology", r.index.Run})
	return nil
}

// topologies returns what computes accessibility requirements, nil if the driver has no topology.
func (r *components) topologies() lookup.Topologies {
	if !r.capabilities.Topology {
		return nil
	}
	return r.index
}
