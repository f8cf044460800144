package e2e

import (
	"testing"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// The class reuses directories, so the PV gets the annotation deletion-sent, which must prevent no rescue.
func TestFilesComeBackAfterADeleteVolumeThatFailed(t *testing.T) {
	t.Parallel()
	undelete := func(s *environment, data userData) {
		code, output := manual.NewWorkstation(s.t, s.World).Try("kubectl csi-provisioner undelete pv/" + data.pv.Name)
		expect(s.t, code == 1, "the exit code 1", code, output)
		wantOutput(s.t, output, "reserved, but the data may be gone")
		wantOutput(s.t, output, wellknown.AnnDeletionSent)
	}
	retain := func(s *environment, data userData) {
		s.setReclaimPolicy(data.pv.Name, corev1.PersistentVolumeReclaimRetain)
	}
	for name, rescue := range map[string]func(*environment, userData){
		"undelete": undelete,
		"Retain and undelete": func(s *environment, data userData) {
			retain(s, data)
			undelete(s, data)
		},
		"rebinding": func(s *environment, data userData) {
			// A class that rebinds at the time of a call marks the PV with deletion-begun, which is final.
			retain(s, data)
			stopCleanly(s.t, s.sidecar)
			s.setRebindOfClass(data.pv.Spec.StorageClassName, "true")
			s.startLeader(controllerPod)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, inAttributes)
			s.startLeader(controllerPod)
			class := s.Class(t, subDirClass(directoryOfClaim))
			data := s.createAndFill("data", class)
			s.Driver.Add(memdriver.Fail("DeleteVolume", codes.FailedPrecondition, 0))
			s.release(data.pv)
			s.awaitVerdict(data.pv.Name, func(event corev1.Event) bool { return event.Reason == "VolumeFailedDelete" })
			s.awaitPV(data.pv.Name, "has the stamp", func(pv *corev1.PersistentVolume) bool {
				return pv.Annotations[wellknown.AnnDeletionSent] != ""
			})

			rescue(s, data)
			s.Claim(t, fixture.Claim("data").Class(class))
			_, pv := s.Bound(t, "data")
			expect(t, pv.UID == data.pv.UID, "the earlier volume", pv.Name)
			s.awaitOnlyPVs(data)
		})
	}
}
