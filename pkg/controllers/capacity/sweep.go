package capacity

import (
	"context"
	"errors"
	"fmt"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"
	"k8s.io/client-go/metadata"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodesweep"
)

const defaultSweepInterval = 5 * time.Minute

// SweeperConfig describes a Sweeper, which deletes the CSIStorageCapacity objects of deleted nodes.
// All fields except Interval are required.
type SweeperConfig struct {
	// Client lists and deletes the objects. It should have the rate limit of capacity writes.
	Client kubernetes.Interface
	// Metadata lists the Nodes.
	Metadata metadata.Interface
	// DriverName selects the objects by their label.
	DriverName string
	// Namespace is where the objects are.
	Namespace string
	// Interval is the pause between two sweeps. It defaults to five minutes.
	Interval time.Duration
}

// Sweeper deletes the CSIStorageCapacity objects of nodes that no longer exist. With
// --node-deployment, each instance manages only the objects of its own node, and their owner is
// normally the DaemonSet, so nothing else would delete them. Only one Sweeper may run for all nodes.
type Sweeper struct {
	cfg         SweeperConfig
	nodeSweeper nodesweep.Sweeper
}

// NewSweeper checks cfg and returns a sweeper that is not running.
func NewSweeper(cfg SweeperConfig) (*Sweeper, error) {
	if cfg.Client == nil || cfg.Metadata == nil || cfg.DriverName == "" || cfg.Namespace == "" {
		return nil, errors.New("a sweeper of capacity objects needs Client, Metadata, DriverName and Namespace")
	}
	if cfg.Interval <= 0 {
		cfg.Interval = defaultSweepInterval
	}
	return &Sweeper{cfg: cfg, nodeSweeper: nodesweep.Sweeper{
		Kind:      "capacity objects",
		Component: "capacity sweep",
		Interval:  cfg.Interval,
		Nodes:     cfg.Metadata,
		NodeLabel: ManagedBy,
	}}, nil
}

// Run sweeps until stop ends. A deletion that has begun may continue until work ends. Run may be
// called again after it has returned, and then starts from the beginning.
func (s *Sweeper) Run(stop, work context.Context) error {
	s.nodeSweeper.Run(stop, work, s.sweep)
	return nil
}

// sweep deletes the objects of nodes that stay missing. If a list fails, it deletes nothing.
func (s *Sweeper) sweep(stop, work context.Context) error {
	objects, err := s.listObjects(stop)
	if err != nil {
		return fmt.Errorf("list capacity objects: %w", err)
	}
	client := s.cfg.Client.StorageV1().CSIStorageCapacities(s.cfg.Namespace)
	return s.nodeSweeper.Sweep(stop, work, nodeObjects(client, objects))
}

// nodeObjects returns the objects that per-node instances manage. The managed-by label of such an
// object identifies its node.
func nodeObjects(client storageclient.CSIStorageCapacityInterface, all []storagev1.CSIStorageCapacity) []nodesweep.Object {
	var found []nodesweep.Object
	for i := range all {
		if label := all[i].Labels[wellknown.LabelManagedBy]; managedByNode(label) {
			found = append(found, nodesweep.Object{
				Node:   label,
				Key:    label,
				Delete: func(ctx context.Context) error { return deleteObject(ctx, client, &all[i]) },
			})
		}
	}
	return found
}

// listObjects returns the objects of all instances of the driver.
func (s *Sweeper) listObjects(ctx context.Context) ([]storagev1.CSIStorageCapacity, error) {
	options := metav1.ListOptions{
		LabelSelector:   labels.Set{wellknown.LabelDriverName: s.cfg.DriverName}.String(),
		ResourceVersion: "0", // The API server may answer from its watch cache.
	}
	list, err := s.cfg.Client.StorageV1().CSIStorageCapacities(s.cfg.Namespace).List(ctx, options)
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}
