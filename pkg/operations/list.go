package operations

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Record is a Lease with an operation.
type Record struct {
	Lease *coordinationv1.Lease
	// Operation is nil if it cannot be replayed. Err then says why.
	Operation *Operation
	Err       error
	// Forgotten is set if an administrator ended the operation and the holder of the Lease has not noticed it yet.
	Forgotten bool
}

// Since returns when the operation was recorded or taken over, zero if unknown.
func (r Record) Since() time.Time {
	if r.Lease.Spec.AcquireTime == nil {
		return time.Time{}
	}
	return r.Lease.Spec.AcquireTime.Time
}

// Held reports whether a process holds the Lease and still renews it.
func (r Record) Held(now time.Time) bool {
	renewed := r.Lease.Spec.RenewTime
	return holderOf(r.Lease) != "" && renewed != nil && now.Sub(renewed.Time) <= leaseDuration+clockMargin
}

// List returns the Leases that contain an operation, sorted by number. It only reads. Of cfg it needs Leases, LeaseName, Driver and Node.
func List(ctx context.Context, cfg Config) ([]Record, error) {
	n := cfg.names()
	leases, _, err := findLeases(ctx, cfg.Leases, n)
	if err != nil {
		return nil, err
	}
	var records []Record
	for _, number := range slices.Sorted(maps.Keys(leases)) {
		lease := leases[number]
		if lease.Annotations[wellknown.AnnOperation] == "" || !n.owns(lease) {
			continue
		}
		records = append(records, newRecord(lease, n.decode))
	}
	return records, nil
}

// ListByLabel returns the operations of a driver on all nodes, sorted by namespace and Lease. An empty driver means all
// drivers. The client may be one for all namespaces.
func ListByLabel(ctx context.Context, client coordinationclient.LeaseInterface, driver string) ([]Record, error) {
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
			records = append(records, newRecord(&leases[i], decodeAny))
		}
	}
	slices.SortFunc(records, func(a, b Record) int {
		x, y := a.Lease, b.Lease // the length of names puts 9 before 10
		return cmp.Or(cmp.Compare(x.Namespace, y.Namespace), cmp.Compare(len(x.Name), len(y.Name)), cmp.Compare(x.Name, y.Name))
	})
	return records, nil
}

func newRecord(lease *coordinationv1.Lease, decode func(*coordinationv1.Lease) (Operation, error)) Record {
	record := Record{Lease: lease, Forgotten: lease.Annotations[wellknown.AnnForgetOperation] == "true"}
	op, err := decode(lease)
	if record.Err = err; err == nil {
		record.Operation = &op
	}
	return record
}

// decodeAny decodes the operation of any driver and node. Only the operation names them: labels may have hashes.
func decodeAny(lease *coordinationv1.Lease) (Operation, error) {
	op, err := Decode(lease.Annotations[wellknown.AnnOperation], lease.UID)
	if err != nil {
		return Operation{}, err
	}
	n := names{driver: op.Driver, node: op.Node}
	if !n.owns(lease) {
		return Operation{}, fmt.Errorf("the operation belongs to driver %q and node %q, but the Lease does not", op.Driver, op.Node)
	}
	return n.decode(lease)
}
