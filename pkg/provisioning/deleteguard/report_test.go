package deleteguard

import (
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestKeptVolumeOfAnOrphanIsReportedUnlessABoundPVHasIt(t *testing.T) {
	t.Parallel()
	request := &csi.CreateVolumeRequest{Name: "pvc-1", Parameters: map[string]string{"diskName": "data"}}
	for phase, want := range map[corev1.PersistentVolumePhase]bool{corev1.VolumeBound: false, corev1.VolumeAvailable: true, corev1.VolumeReleased: true} {
		orphan := Orphan{
			Operation: provisioning.Operation{Plan: &provisioning.Plan{Request: request}},
			Volume:    provisioning.BackingVolume{Handle: "data"},
			Others:    []provisioning.BackingVolume{{Handle: "data", PV: fixture.PV("other").Phase(phase).Obj()}},
		}
		if _, isReported := orphan.End().(provisioning.Abandoned); isReported != want {
			t.Errorf("beside a PV that is %s, the operation ends with %#v", phase, orphan.End())
		}
	}
}
