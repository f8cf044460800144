package operations

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// The golden files are the stored format of the status. A Lease of an earlier release has no status, or that of another claim.
func TestStatusFormat(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	bare := operationStatus{Claim: "claim-uid", RequestedAt: at}
	damaged := bare
	damaged.Unattended = true
	texts := map[string]operationStatus{
		"": bare, `{"claimUID":"other","replaced":true}`: bare, "{": damaged,
		// Earlier releases read a later field in the same way.
		`{"claimUID":"claim-uid","requestedAt":"2026-01-02T03:04:05Z","later":1}`: bare,
	}
	neverSet := unsetFields(bare)
	for file, status := range map[string]operationStatus{
		"v1-status.json": {Claim: "claim-uid", ClassDigest: "0123456789abcdef", LeftBy: "pod_1", Progress: provisioning.Progress{
			RequestedAt: at, Open: true, CutOff: true, Replaced: true, WaitingSince: at, OrphanedSince: at, Unattended: true,
		}},
		"v1-status-finished.json": {Claim: "claim-uid", Progress: provisioning.Progress{RequestedAt: at, CutOff: true, EndsAt: at.Add(3 * time.Minute)}},
		"v1-status-versions.json": {Claim: "claim-uid", Versions: provisioning.Versions{PVs: "1200", Claims: "1207"}, Progress: provisioning.Progress{
			RequestedAt: at, Unattended: true, HistoryLost: true,
		}},
		"v1-status-cleanup.json": {Claim: "claim-uid", RequestedAt: at, Cleanup: Cleanup{Handle: "vol-1", SentAt: at, Until: at.Add(190 * time.Second)}},
		"v1-status-replaced.json": {Claim: "claim-uid", Progress: provisioning.Progress{
			RequestedAt: at, Replaced: true, ClassReplaced: true, TopologyReplaced: true, ReplacementReported: true,
		}},
	} {
		golden, err := os.ReadFile(filepath.Join("testdata", file))
		if err != nil {
			t.Fatal(err)
		}
		if text, err := json.Marshal(status); err != nil || !bytes.Equal(text, bytes.TrimSpace(golden)) {
			t.Errorf("%s: encoded %s, %v", file, text, err)
		}
		texts[string(golden)] = status
		neverSet = slices.DeleteFunc(neverSet, func(field string) bool { return !slices.Contains(unsetFields(status), field) })
	}
	if len(neverSet) > 0 {
		t.Errorf("no golden file has the fields %v", neverSet)
	}
	for text, want := range texts {
		lease := &coordinationv1.Lease{Spec: coordinationv1.LeaseSpec{AcquireTime: &metav1.MicroTime{Time: at}}}
		if text != "" {
			lease.Annotations = map[string]string{wellknown.AnnOperationStatus: text}
		}
		got, _ := readStatus(lease, "claim-uid")
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%q (-want +got):\n%s", text, diff)
		}
	}
}
