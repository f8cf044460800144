package operations

import (
	"context"
	"errors"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodesweep"
)

// sweepInterval is the pause between two sweeps.
const sweepInterval = 5 * time.Minute

// SweeperConfig configures a Sweeper. All fields are required.
type SweeperConfig struct {
	// Leases is a client for the namespace of the driver.
	Leases coordinationclient.LeaseInterface
	// Nodes is a client that may list nodes.
	Nodes metadata.Interface
	// Driver is the name of the CSI driver.
	Driver string
}

// Sweeper deletes the operation Leases of nodes that no longer exist, five to ten minutes after a
// node was deleted. Any volume that those operations created was lost with the node. With
// --node-deployment, one process runs a Sweeper for all nodes.
type Sweeper struct {
	cfg         SweeperConfig
	nodeSweeper nodesweep.Sweeper
}

// NewSweeper returns a Sweeper. It sends no requests before Run.
func NewSweeper(cfg SweeperConfig) (*Sweeper, error) {
	if cfg.Leases == nil || cfg.Nodes == nil || cfg.Driver == "" {
		return nil, errors.New("a sweeper of operation Leases needs Leases, Nodes and Driver")
	}
	return &Sweeper{cfg: cfg, nodeSweeper: nodesweep.Sweeper{
		Kind:      "operation Leases",
		Component: "operations sweep",
		Interval:  sweepInterval,
		Nodes:     cfg.Nodes,
		NodeLabel: hashOf,
	}}, nil
}

// Run sweeps periodically until stopCtx ends. A deletion that has begun by then may continue until
// workCtx ends. Run may be called again after it has returned.
func (s *Sweeper) Run(stopCtx, workCtx context.Context) error {
	s.nodeSweeper.Run(stopCtx, workCtx, s.sweep)
	return nil
}

// sweep checks the driver's Leases once. It deletes nothing if Leases or nodes can't be listed.
func (s *Sweeper) sweep(stopCtx, workCtx context.Context) error {
	// Only the Leases that belong to a node have the node label.
	leases, err := listLeases(stopCtx, s.cfg.Leases,
		names{driver: s.cfg.Driver}.selector()+","+wellknown.LabelOperationsNode)
	if err != nil || len(leases) == 0 {
		s.nodeSweeper.Reset()
		return err
	}

	objects := make([]nodesweep.Object, len(leases))
	for i := range leases {
		lease := &leases[i]
		objects[i] = nodesweep.Object{
			Node:   lease.Labels[wellknown.LabelOperationsNode],
			Key:    string(lease.UID),
			Delete: func(ctx context.Context) error { return s.remove(ctx, lease) },
		}
	}
	return s.nodeSweeper.Sweep(stopCtx, workCtx, objects)
}

// remove deletes the Lease, unless it has changed since it was listed.
func (s *Sweeper) remove(ctx context.Context, lease *coordinationv1.Lease) error {
	unchanged := &metav1.Preconditions{UID: &lease.UID, ResourceVersion: &lease.ResourceVersion}
	err := s.cfg.Leases.Delete(ctx, lease.Name, metav1.DeleteOptions{Preconditions: unchanged})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("delete Lease %s: %w", lease.Name, err)
	}
	klog.FromContext(ctx).V(2).Info("Deleted the operation Lease of a node that no longer exists",
		"lease", klog.KObj(lease), "operation", lease.Annotations[wellknown.AnnOperation])
	return nil
}
