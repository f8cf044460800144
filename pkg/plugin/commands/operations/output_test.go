package operations

import (
	"fmt"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

func TestOutput(t *testing.T) {
	t.Parallel()
	r := operationsReport{Operations: []operationReport{{
		Lease: "rbd-csi-ceph-com-op-12", Namespace: "kube-system", State: stateInFlight, AgeSeconds: 150, Claim: "monitoring/data-server-0",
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

func TestAnOrphanNamesItsWayOut(t *testing.T) {
	t.Parallel()
	op := &operations.Operation{VolumeName: "v", SelectedNode: "retired"}
	op.Progress = provisioning.Progress{Open: true, OrphanedSince: time.Now()}
	client := fakeapi.New(&corev1.Event{
		Name:    "timeout",
		Type:    corev1.EventTypeWarning,
		Reason:  "ProvisioningFailed",
		Message: "if the driver needs longer, raise --timeout",
	})

	var r operationsReport
	addOperations(t.Context(), &r, &cluster.Clients{Core: client, Caches: client}, []operations.Record{{Lease: &coordinationv1.Lease{}, Operation: op}})
	if got := r.Operations[0].LastAnswer; got != "node retired no longer exists" {
		t.Errorf("the last answer is %q", got)
	}
	if !strings.Contains(fmt.Sprint(r.Notes), "operations forget") {
		t.Errorf("the notes are %q", r.Notes)
	}
}

func TestAForgottenOrphanNeedsNoWayOut(t *testing.T) {
	t.Parallel()
	op := &operations.Operation{VolumeName: "v"}
	op.Progress.OrphanedSince = time.Now()
	forgotten := operations.Record{Lease: &coordinationv1.Lease{}, Operation: op, Forgotten: true}
	client := fakeapi.New()

	var r operationsReport
	addOperations(t.Context(), &r, &cluster.Clients{Core: client, Caches: client}, []operations.Record{forgotten})
	if len(r.Notes) > 0 {
		t.Errorf("the notes are %q", r.Notes)
	}
}
