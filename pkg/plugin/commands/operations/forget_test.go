package operations

import (
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
)

func TestNoDeletionIsAdvisedForDataOfOthers(t *testing.T) {
	t.Parallel()
	for parameter, shared := range map[string]bool{"reuseAccessPoint": true, "shareName": true, "encrypted": false} {
		op := &operations.Operation{VolumeName: "v", Request: &csi.CreateVolumeRequest{Parameters: map[string]string{parameter: "true"}}}
		got := volumeAdvice(operations.Record{Operation: op, Lease: &coordinationv1.Lease{}}, false, nil)
		deletes := strings.Contains(got, "delete it")
		if deletes == shared || deletes != strings.Contains(got, "erases its data") {
			t.Errorf("with %s: %s", parameter, got)
		}
	}
}

func TestForgetSaysHowLongTheSidecarCanTake(t *testing.T) {
	for declared, want := range map[int32]string{60: "ends the operation within 30 seconds", 330: "ends this one within 300 seconds"} {
		record := operations.Record{Lease: &coordinationv1.Lease{Spec: coordinationv1.LeaseSpec{LeaseDurationSeconds: &declared}}}
		got := describeWhenEnded(record)
		if !strings.Contains(got, want) {
			t.Errorf("a Lease of %d seconds: %q, want %q", declared, got, want)
		}
		if !strings.Contains(got, "API server are slow or fail") {
			t.Errorf("a Lease of %d seconds: %q promises a time even if the sidecar can't read the Lease", declared, got)
		}
	}
}
