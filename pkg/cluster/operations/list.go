package operations

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// Record is a Lease that stores a CreateVolume operation, so that another process can finish it.
type Record struct {
	Lease *coordinationv1.Lease
	// Operation is nil if the stored operation can't be replayed (sent again). Err then says why.
	Operation *Operation
	Err       error
	// Forgotten reports that an administrator has ended the operation, and that the holder of the
	// Lease hasn't noticed yet.
	Forgotten bool
	// RequestOmitted reports that Operation.Request is nil because of Reader.MaxRequestBytes.
	RequestOmitted bool
	// AsOf is when the Lease was requested, by the API server's clock. Whoever reads the record sets
	// it for Held.
	AsOf time.Time
}

// Since returns when the operation was recorded or taken over, or zero if that is unknown.
func (r Record) Since() time.Time {
	if r.Lease.Spec.AcquireTime == nil {
		return time.Time{}
	}
	return r.Lease.Spec.AcquireTime.Time
}

// EndsAt returns until when the record of a finished operation delays the deletion of its volume.
// It returns zero if the record doesn't say that its operation has finished.
func (r Record) EndsAt() time.Time {
	if r.Operation == nil {
		return time.Time{}
	}
	return r.Operation.Progress.EndsAt
}

// Finished reports whether the record is marked as finished, in which case it is never replayed.
func (r Record) Finished() bool { return !r.EndsAt().IsZero() }

// Held reports whether a process held and renewed the Lease at the time AsOf. At any later time, the
// renewals since the read would seem to be missing.
func (r Record) Held() bool {
	renewed := r.Lease.Spec.RenewTime
	return holderOf(r.Lease) != "" && renewed != nil &&
		r.AsOf.Sub(renewed.Time) <= r.RenewedWithin()+renewalGrace+clockMargin
}

// RenewedWithin returns the longest time until the holder writes the Lease again. That is 30 seconds,
// or up to 400 seconds for a holder with many operations.
func (r Record) RenewedWithin() time.Duration {
	declared := time.Duration(ptr.Deref(r.Lease.Spec.LeaseDurationSeconds, 0)) * time.Second
	return max(renewEvery, declared-renewalGrace)
}

// Reader reads records without changing them. The zero value can read all that a sidecar can store.
type Reader struct {
	// MaxRequestBytes, if set, limits the JSON to which a compressed request may expand. An operation
	// with a longer request has no Request. This is for a caller who reads Leases that anybody may have
	// written: a small Lease can expand to megabytes.
	MaxRequestBytes int
}

// List returns the Leases that contain an operation, sorted by the number in their names. It uses
// only the fields Leases, LeaseName, Driver and Node of cfg.
func (r Reader) List(ctx context.Context, cfg Config) ([]Record, error) {
	naming := cfg.names()
	decode := func(lease *coordinationv1.Lease) (Operation, error) { return naming.decodeWith(r, lease) }
	leases, _, err := findLeases(ctx, cfg.Leases, naming)
	if err != nil {
		return nil, err
	}

	var records []Record
	for _, number := range slices.Sorted(maps.Keys(leases)) {
		lease := leases[number]
		if lease.Annotations[wellknown.AnnOperation] == "" || !naming.owns(lease) {
			continue
		}
		records = append(records, newRecord(lease, decode))
	}
	return records, nil
}

// ListByLabel returns the operations of a driver on all nodes, sorted by namespace and Lease. If
// driver is empty, it returns those of all drivers. The client may span all namespaces.
func (r Reader) ListByLabel(
	ctx context.Context, client coordinationclient.LeaseInterface, driver string,
) ([]Record, error) {
	selector := wellknown.LabelOperationsOf
	if driver != "" {
		selector = names{driver: driver}.selector()
	}
	leases, err := listLeases(ctx, client, selector)
	if err != nil {
		return nil, err
	}

	var records []Record
	for i := range leases {
		if leases[i].Annotations[wellknown.AnnOperation] != "" {
			records = append(records, newRecord(&leases[i], r.decodeAny))
		}
	}

	slices.SortFunc(records, func(a, b Record) int {
		x := a.Lease
		y := b.Lease
		// Comparing the lengths first sorts Lease number 9 before number 10.
		return cmp.Or(cmp.Compare(x.Namespace, y.Namespace),
			cmp.Compare(len(x.Name), len(y.Name)), cmp.Compare(x.Name, y.Name))
	})
	return records, nil
}

func newRecord(lease *coordinationv1.Lease, decode func(*coordinationv1.Lease) (Operation, error)) Record {
	record := Record{Lease: lease, Forgotten: lease.Annotations[wellknown.AnnForgetOperation] == "true"}
	op, err := decode(lease)
	// The record gets either the error or the operation.
	if record.Err = err; err == nil {
		record.Operation = &op
		record.RequestOmitted = op.Request == nil
	}
	return record
}

// decodeAny decodes an operation of any driver and node. It takes their names from the operation,
// because the labels may contain only hashes.
func (r Reader) decodeAny(lease *coordinationv1.Lease) (Operation, error) {
	op, err := r.operationIn(lease)
	if err != nil {
		return Operation{}, err
	}
	naming := names{driver: op.Driver, node: op.Node}
	if !naming.owns(lease) {
		return Operation{}, fmt.Errorf("the operation belongs to driver %q and node %q, but the Lease does not",
			op.Driver, op.Node)
	}
	return naming.decodeWith(r, lease)
}

const (
	// pageSize is the limit of a LIST request.
	pageSize = 500
	// maxMissing is how many consecutive Leases must be missing for a search by name to end.
	maxMissing = 64
	// maxRequests limits the concurrent requests of a search by name.
	maxRequests = 8
)

// findLeases returns the operation Leases by the number in their names. Without permission to list
// Leases, it reads them by name.
func findLeases(
	ctx context.Context, client coordinationclient.LeaseInterface, naming names,
) (_ map[int]*coordinationv1.Lease, byName bool, _ error) {
	leases, err := listLeases(ctx, client, naming.selector())
	if apierrors.IsForbidden(err) {
		klog.FromContext(ctx).V(2).Info("Cannot list the Leases of operations, reading them by name", "err", err.Error())
		// If reading by name is forbidden too, the error from listing is returned below.
		if found, err := getLeases(ctx, client, naming); !apierrors.IsForbidden(err) {
			return found, true, err
		}
	}
	if err != nil {
		return nil, false, err
	}

	found := map[int]*coordinationv1.Lease{}
	for i := range leases {
		if number, ok := naming.leaseNumber(leases[i].Name); ok {
			found[number] = &leases[i]
		}
	}
	return found, false, nil
}

// listLeases returns the Leases that match the label selector.
func listLeases(
	ctx context.Context, client coordinationclient.LeaseInterface, selector string,
) ([]coordinationv1.Lease, error) {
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

// getLeases reads the operation Leases by name, in the order of their numbers. It continues until
// maxMissing consecutive Leases are missing, because a deleted Lease leaves a gap.
func getLeases(
	ctx context.Context, client coordinationclient.LeaseInterface, naming names,
) (map[int]*coordinationv1.Lease, error) {
	found := map[int]*coordinationv1.Lease{}
	batchSize := 1 // The first request shows whether Leases may be read at all.

	next := 0
	highestFound := -1
	for next <= highestFound+maxMissing {
		leases, err := getBatch(ctx, client, naming, next, batchSize)
		if err != nil {
			return nil, err
		}
		for i, lease := range leases {
			if lease != nil {
				found[next+i] = lease
				highestFound = next + i
			}
		}
		next += batchSize
		batchSize = maxRequests
	}
	return found, nil
}

// getBatch reads count Leases concurrently, starting with the number first. Missing ones are nil.
func getBatch(
	ctx context.Context, client coordinationclient.LeaseInterface, naming names, first, count int,
) ([]*coordinationv1.Lease, error) {
	leases := make([]*coordinationv1.Lease, count)
	// A failure doesn't cancel the other requests, because client-go would log an error for each.
	var group errgroup.Group
	for i := range leases {
		group.Go(func() error {
			lease, err := client.Get(ctx, naming.leaseName(first+i), metav1.GetOptions{})
			switch {
			case apierrors.IsNotFound(err):
				return nil
			case err != nil:
				return fmt.Errorf("read Lease %s: %w", naming.leaseName(first+i), err)
			}
			leases[i] = lease
			return nil
		})
	}
	return leases, group.Wait()
}
