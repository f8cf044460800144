package operations

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

const (
	// pageSize is the limit of a LIST request.
	pageSize = 500
	// maxMissing is the number of missing Leases in a row that ends a search by name.
	maxMissing = 64
	// maxRequests limits the concurrent requests of a search by name.
	maxRequests = 8
)

// findLeases returns the Leases of the slots by number. Without the right to list Leases it reads them by name.
func findLeases(ctx context.Context, client coordinationclient.LeaseInterface, n names) (_ map[int]*coordinationv1.Lease, byName bool, _ error) {
	leases, err := listLeases(ctx, client, n.selector())
	if apierrors.IsForbidden(err) {
		klog.FromContext(ctx).V(2).Info("Cannot list the Leases of operations, reading them by name", "err", err.Error())
		if found, err := getLeases(ctx, client, n); !apierrors.IsForbidden(err) {
			return found, true, err
		}
	}
	if err != nil {
		return nil, false, err
	}
	found := map[int]*coordinationv1.Lease{}
	for i := range leases {
		if number, ok := n.slotNumber(leases[i].Name); ok {
			found[number] = &leases[i]
		}
	}
	return found, false, nil
}

// listLeases returns the Leases that match the label selector.
func listLeases(ctx context.Context, client coordinationclient.LeaseInterface, selector string) ([]coordinationv1.Lease, error) {
	list := func(ctx context.Context, options metav1.ListOptions) (*coordinationv1.LeaseList, error) {
		options.LabelSelector = selector
		options.Limit = pageSize
		return client.List(ctx, options)
	}
	var leases []coordinationv1.Lease
	for lease, err := range cluster.Items[coordinationv1.Lease](ctx, list) {
		if err != nil {
			return nil, fmt.Errorf("list Leases: %w", err)
		}
		leases = append(leases, *lease)
	}
	return leases, nil
}

// getLeases reads the Leases of the slots by name, until maxMissing in a row are missing: a Lease between others may have been deleted.
func getLeases(ctx context.Context, client coordinationclient.LeaseInterface, n names) (map[int]*coordinationv1.Lease, error) {
	found := map[int]*coordinationv1.Lease{}
	for first, last := 0, -1; first <= last+maxMissing; first += maxRequests {
		leases, err := getSome(ctx, client, n, first)
		if err != nil {
			return nil, err
		}
		for i, lease := range leases {
			if lease != nil {
				found[first+i], last = lease, first+i
			}
		}
	}
	return found, nil
}

// getSome reads maxRequests Leases concurrently, beginning with the slot first. Missing ones are nil.
func getSome(ctx context.Context, client coordinationclient.LeaseInterface, n names, first int) ([]*coordinationv1.Lease, error) {
	leases := make([]*coordinationv1.Lease, maxRequests)
	group, ctx := errgroup.WithContext(ctx)
	for i := range leases {
		group.Go(func() error {
			lease, err := client.Get(ctx, n.leaseName(first+i), metav1.GetOptions{})
			switch {
			case apierrors.IsNotFound(err):
				return nil
			case err != nil:
				return fmt.Errorf("read Lease %s: %w", n.leaseName(first+i), err)
			}
			leases[i] = lease
			return nil
		})
	}
	return leases, group.Wait()
}
