package locate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
)

// Search looks for the Leases of a driver in all namespaces, and for the pod that holds them. If the
// user lacks the permissions for that, it reads as much as it can.
type Search struct {
	Client kubernetes.Interface
	Clock  Clock
	// Driver is the name of the driver. For Operations, "" stands for all drivers.
	Driver string
	// Namespace is searched if the user is not allowed to list Leases in all namespaces. If it is
	// empty, the missing permission is an error.
	Namespace string
	// Node is the node whose records are read if Leases can only be read by name. It is empty unless
	// the sidecar runs in node deployment.
	Node string
	// Inventory, if set, tells which Leases to believe. Its sidecars must be assigned.
	Inventory *Inventory
}

// Operations returns the records of unfinished CreateVolume operations, from as much of the cluster
// as the user is allowed to read. unseen says which part was left out, and is nil if none was.
func (s Search) Operations(ctx context.Context) (records []operations.Record, unseen, err error) {
	requested := time.Now()
	leasesIn := s.Client.CoordinationV1().Leases
	records, err = recordReader.ListByLabel(ctx, leasesIn(metav1.NamespaceAll), s.Driver)

	if apierrors.IsForbidden(err) && s.Namespace != "" {
		unseen = errors.New("no permission to list Leases in other namespaces (see explain-rights.yaml)")
		records, err = recordReader.ListByLabel(ctx, leasesIn(s.Namespace), s.Driver)

		// The last resort is to read the Leases by their names, which are derived from the driver's.
		if apierrors.IsForbidden(err) && s.Driver != "" {
			unseen = errors.New("no permission to list the Leases of other nodes and namespaces " +
				"(see explain-rights.yaml)")
			records, err = recordReader.List(ctx, operations.Config{
				Leases:    leasesIn(s.Namespace),
				LeaseName: election.LeaseName(s.Driver),
				Driver:    s.Driver,
				Node:      s.Node,
			})
		}
	}

	if err != nil {
		return nil, nil, fmt.Errorf("read the operations: %w", err)
	}
	return dated(records, s.Clock.At(requested)), unseen, nil
}

// LeaderLeases are the leader Leases of one driver, as one read has found them.
type LeaderLeases struct {
	leases []*coordinationv1.Lease
	err    error
	// asOf is when they were requested, by the API server's clock.
	asOf time.Time
}

// LeaderLeases reads the driver's leader Leases in all namespaces.
func (s Search) LeaderLeases(ctx context.Context) LeaderLeases {
	requested := time.Now()
	name := election.LeaseName(s.Driver)
	leasesIn := s.Client.CoordinationV1().Leases

	leases, listErr := All[coordinationv1.Lease](ctx, Named("leases", name), leasesIn(metav1.NamespaceAll).List)
	if apierrors.IsForbidden(listErr) {
		// If this fails too, listErr is reported, because the Lease may be in another namespace.
		if lease, err := leasesIn(s.Namespace).Get(ctx, name, metav1.GetOptions{}); err == nil {
			leases = append(leases, lease)
		}
	}
	return LeaderLeases{leases: leases, err: listErr, asOf: s.Clock.At(requested)}
}

// Leadership returns which process works for the driver according to its leader Leases and records.
func (s Search) Leadership(leaders LeaderLeases, records []operations.Record) Leadership {
	return cmp.Or(s.Inventory, &Inventory{}).leadershipAmong(s.Driver, leaders, records)
}

// Pod reads the pod of the process that works for the driver.
func (s Search) Pod(ctx context.Context, leadership Leadership) (*corev1.Pod, error) {
	name := leadership.Pod()

	// With --leader-election-namespace, the pod may be in another namespace than its Leases.
	for _, namespace := range []string{leadership.Namespace, metav1.NamespaceAll} {
		pods, err := All[corev1.Pod](ctx, Named("pods", name), s.Client.CoreV1().Pods(namespace).List)
		if err != nil {
			return nil, fmt.Errorf("look for pod %s: %w", name, err)
		}
		if len(pods) == 1 {
			return pods[0], nil
		}
	}
	return nil, fmt.Errorf("%q, which holds the Lease, is not the name of exactly one pod", leadership.Holder)
}
