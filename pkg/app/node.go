package app

import (
	"context"
	"time"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodelabel"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/nodecleanup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner"
)

// With --node-deployment, a sidecar runs on every node, and one of them can be elected to clean up
// after lost nodes. The durations of that election are long because every node takes part in it.
const (
	cleanupLeaseDuration = time.Minute
	cleanupRenewDeadline = 45 * time.Second
	cleanupRetryPeriod   = 15 * time.Second
	// cleanupDrainTimeout limits how long running requests may continue at shutdown.
	cleanupDrainTimeout = 10 * time.Second
)

// ownership returns the component that decides which PVCs this node provisions. Without
// --node-deployment it returns nil, because one sidecar then provisions all PVCs.
func (b *builder) ownership(ctx context.Context, recorder *events.Recorder) (provisioner.Ownership, error) {
	if !b.options.Node.Enabled {
		return nil, nil //nolint:nilnil // There is nothing to decide.
	}
	logger := klog.FromContext(ctx)
	node := b.driver.Identity().Node
	accessible := node.GetAccessibleTopology()
	if warning := nodedeployment.TopologyWarning(accessible, b.settings.Capabilities.Topology); warning != "" {
		logger.Info("Warning about node deployment", "warning", warning)
	}
	logger.Info("Serving one node",
		"node", klog.KRef("", b.options.NodeName()), "nodeID", node.GetNodeId(), "topology", accessible.GetSegments())

	ownership, err := b.options.Ownership(b.reader, b.driver, recorder)
	if err != nil || !ownership.ImmediateBinding {
		return ownership, err
	}

	// With immediate binding, no scheduler selects a node, so the nodes compete for each PVC. Knowing
	// which other nodes run the driver lets them take turns instead of all trying at once.
	peers, err := cluster.NewDriverNodes(b.clients, b.settings.Driver) //nolint:contextcheck // Nothing runs yet.
	if err != nil {
		return nil, err
	}
	ownership.Peers = peers
	b.background = append(b.background, task{"peers", peers.Run})
	return ownership, nil
}

// labeler returns the component that labels this node's PVs, and adds the background task that corrects
// the labels of existing ones. Without --node-deployment-pv-label-filter it returns nil.
func (b *builder) labeler() *nodelabel.Labeler {
	if !b.options.Node.PVLabelFilter {
		return nil
	}
	node := b.options.NodeName()
	labeler := &nodelabel.Labeler{Driver: b.settings.Driver, Node: node, ManagedBy: capacity.ManagedBy(node)}
	b.background = append(b.background, task{"PV labels", func(ctx context.Context) { labeler.Run(ctx, b.clients.Background) }})
	return labeler
}

// addNodeCleanup adds the background task for --node-deployment-cleanup, which removes what lost
// nodes leave behind. Only the instance that holds a separate cleanup Lease does that work.
func (b *builder) addNodeCleanup() error {
	if !b.options.Node.Enabled || !b.options.Node.Cleanup {
		return nil
	}

	nodes, err := nodecleanup.New(nodecleanup.Config{
		Cache:       b.informers,
		Client:      b.clients.Background,
		Clock:       b.clients.Clock,
		Recorder:    b.events.Recorder(wellknown.EventComponent),
		Driver:      b.settings.Driver,
		InTree:      b.settings.InTree,
		DeleteDelay: b.settings.DeleteDelay,
	})
	if err != nil {
		return err
	}
	leases, err := operations.NewSweeper(operations.SweeperConfig{
		Leases: b.clients.Background.CoordinationV1().Leases(b.options.LeaseNamespace()),
		Nodes:  b.clients.Metadata,
		Driver: b.settings.Driver,
	})
	if err != nil {
		return err
	}

	sweepers := controllers{nodes, leases}
	if b.options.Capacity.Enabled {
		objects, err := capacity.NewSweeper(capacity.SweeperConfig{
			Client:     b.clients.Capacity,
			Metadata:   b.clients.Metadata,
			DriverName: b.settings.Driver,
			Namespace:  b.options.Environment.Namespace,
		})
		if err != nil {
			return err
		}
		sweepers = append(sweepers, objects)
	}

	// This elector is discarded. It only makes an invalid configuration fail at startup.
	lease := b.cleanupLease()
	if _, err := election.NewLeader(lease); err != nil {
		return err
	}
	b.background = append(b.background, task{"node cleanup", func(ctx context.Context) {
		if b.informers.WaitForSync(ctx) != nil {
			return // syncCaches reports the same failure.
		}
		runWhileLeading(ctx, lease, sweepers.Run)
	}})
	return nil
}

// cleanupLease returns the configuration of the election for the cleanup.
func (b *builder) cleanupLease() election.Config {
	c := b.lease(election.LeaseName(b.settings.Driver) + "-cleanup")
	c.LeaseDuration = cleanupLeaseDuration
	c.RenewDeadline = cleanupRenewDeadline
	c.RetryPeriod = cleanupRetryPeriod
	c.Spread = cleanupRetryPeriod
	c.DrainTimeout = cleanupDrainTimeout
	return c
}

// runWhileLeading calls run whenever this process holds the Lease, until ctx ends. If the Lease is
// lost or run fails, it waits and then competes for the Lease again.
func runWhileLeading(ctx context.Context, lease election.Config, run func(stop, work context.Context) error) {
	for ctx.Err() == nil {
		leader, err := election.NewLeader(lease)
		if err == nil {
			err = leader.Run(ctx, run)
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		klog.FromContext(ctx).Error(err, "The node cleanup has stopped, contending for its lease again",
			"after", lease.RetryPeriod)
		select {
		case <-ctx.Done():
		case <-time.After(lease.RetryPeriod):
		}
	}
}
