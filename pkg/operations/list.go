package operations

import (
	"context"
	"maps"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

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
		record := Record{Lease: lease, Forgotten: lease.Annotations[wellknown.AnnForgetOperation] == "true"}
		op, err := n.decode(lease)
		if record.Err = err; err == nil {
			record.Operation = &op
		}
		records = append(records, record)
	}
	return records, nil
}
