package operations

import (
	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// RecordsOf returns the CreateVolume operations that are recorded in the given Leases, in the same
// order. It is like ListByLabel, for a caller that has already read the Leases.
func (r Reader) RecordsOf(leases []*coordinationv1.Lease) []Record {
	var records []Record
	for _, lease := range leases {
		if _, ours := lease.Labels[wellknown.LabelOperationsOf]; ours && lease.Annotations[wellknown.AnnOperation] != "" {
			records = append(records, newRecord(lease, r.decodeAny))
		}
	}
	return records
}
