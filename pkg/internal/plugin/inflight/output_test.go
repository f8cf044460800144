package inflight

import (
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

func TestOutput(t *testing.T) {
	t.Parallel()
	r := operationsReport{Operations: []operationReport{{
		Lease: "rbd-csi-ceph-com-op-12", Namespace: "kube-system", State: operationHeld, AgeSeconds: 150, Claim: "monitoring/data-server-0",
		Volume: "pvc-f957b5e6-ba2d-427b-b9d4-c533f7f89729", LastAnswer: "rpc error: code = DeadlineExceeded desc = context deadline exceeded",
	}}}
	var page query.Page
	for _, tc := range []struct {
		terminal int
		wide     bool
	}{{0, false}, {80, false}, {120, false}, {120, true}} {
		page.Terminal = tc.terminal
		page.Linef("# %+v", tc)
		r.WriteTable(&page, tc.wide)
	}
	golden.Compare(t, "testdata/operations.golden", page.String())
}
