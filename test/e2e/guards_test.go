package e2e

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// In each case the other guards of the table would let the volume be deleted. A case has the name of its guard, by
// which `make test-planted` finds it.
func TestGuardKeepsTheVolume(t *testing.T) {
	t.Parallel()
	// Each of these is done to the bound volume of the claim "data" while no sidecar runs.
	for guard, endanger := range map[string]func(s *environment, pv *corev1.PersistentVolume){
		"DriverMatches": func(s *environment, pv *corev1.PersistentVolume) {
			s.changePV(pv.Name, func(live *corev1.PersistentVolume) {
				live.Annotations[wellknown.AnnProvisionedBy] = "other.example.com"
			})
			s.release(pv)
		},
		"ReclaimPolicyDelete": func(s *environment, pv *corev1.PersistentVolume) {
			s.setReclaimPolicy(pv.Name, corev1.PersistentVolumeReclaimRetain)
			s.release(pv)
		},
		"PhaseReleased": func(s *environment, pv *corev1.PersistentVolume) {
			s.release(pv)
			pvs := s.Client.CoreV1().PersistentVolumes()
			if err := cluster.Modify(s.t.Context(), pv.Name, pvs.Get, pvs.UpdateStatus, func(live *corev1.PersistentVolume) {
				live.Status.Phase = corev1.VolumeFailed
			}); err != nil {
				s.t.Fatal(err)
			}
		},
		"FinalizerPresent": func(s *environment, pv *corev1.PersistentVolume) {
			s.release(pv)
			s.changePV(pv.Name, func(live *corev1.PersistentVolume) { live.Finalizers = []string{"example.com/backup"} })
			s.deletePV(pv.Name)
		},
		"ClaimDeleted": func(s *environment, pv *corev1.PersistentVolume) {
			s.release(pv)
			s.Claim(s.t, fixture.Claim("data").Class(pv.Spec.StorageClassName).Volume(pv.Name))
		},
		"DeleteDelayOver": func(s *environment, pv *corev1.PersistentVolume) {
			s.setDeleteDelay(pv.Spec.StorageClassName, "24h")
			s.release(pv)
		},
		"NoClaimToRebind": func(s *environment, pv *corev1.PersistentVolume) {
			s.setRebindOfClass(pv.Spec.StorageClassName, "true")
			s.release(pv)
			tooLarge := fixture.Claim("data").Class(pv.Spec.StorageClassName).Size("2Gi")
			s.endDelayAfterClaim(userData{pv: pv}, s.Claim(s.t, tooLarge))
		},
		"VolumeUnshared": func(s *environment, pv *corev1.PersistentVolume) {
			twin := fixture.PV("twin-" + s.Namespace).Driver(s.Driver.Name()).Class("static").Handle(pv.Spec.CSI.VolumeHandle)
			cluster.Create(s.t, s.Client.CoreV1().PersistentVolumes().Create, twin.Obj())
			s.release(pv)
		},
		"VolumeDetached": func(s *environment, pv *corev1.PersistentVolume) {
			s.attach("data")
			s.cleanUp(func(ctx context.Context) error {
				return s.Client.StorageV1().VolumeAttachments().Delete(ctx, pv.Name, metav1.DeleteOptions{})
			})
			s.release(pv)
		},
	} {
		t.Run(guard, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{Dir: t.TempDir(), Capabilities: memdriver.AllCapabilities()})
			s.startInPod()
			data := s.createAndFill("data", s.Class(t, fixture.Class("c")))
			s.killIdle()
			endanger(s, data.pv)
			s.startInPod()
			s.wantKept(data)
		})
	}

	// The driver could still finish the call that was cut off, and so create the volume again after its deletion.
	t.Run("RecordCleared", func(t *testing.T) {
		t.Parallel()
		s := withFiles(t, memdriver.Habits{MakingTime: time.Hour})
		s.startInPod()
		s.bindAfterCutOff(fixture.Claim("data").Class(s.Class(t, fixture.Class("c"))))
		data := s.fill("data", 1)
		s.release(data.pv)
		s.wantKept(data)
	})
	// The sidecar of another driver removes the finalizer of the source.
	t.Run("ClonesFinished", func(t *testing.T) {
		t.Parallel()
		s := withFiles(t, memdriver.Habits{})
		s.startInPod("--clone-timeout=1h")
		class := s.Class(t, fixture.Class("c"))
		data := s.createAndFill("data", class)
		copying, finishCopy := memdriver.Block("CreateVolume")
		copying.When = func(call memdriver.Call) bool { return call.Create().GetVolumeContentSource() != nil }
		s.Driver.Add(copying)
		s.waitForCreate(volumeNameOf(s.Claim(t, fixture.Claim("clone").Class(class).FromClaim("data"))))
		s.DeleteClaim(t, "data")
		claims := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace)
		if err := cluster.Modify(t.Context(), "data", claims.Get, claims.Update, func(live *corev1.PersistentVolumeClaim) { live.Finalizers = nil }); err != nil {
			t.Fatal(err)
		}
		s.awaitPV(data.pv.Name, "is released", isReleased)
		s.wantKept(data)
		finishCopy()
		_, clone := s.Bound(t, "clone")
		s.awaitOnlyPVs(userData{pv: clone})
	})
	t.Run("DirectoryUnshared", func(t *testing.T) {
		t.Parallel()
		s := withFiles(t, inAttributes)
		s.startInPod()
		class := s.Class(t, subDirClass("fixed"))
		s.createAndFill("first", class)
		data := s.createAndFill("second", class)
		s.DeleteClaim(t, "first")
		s.awaitOnlyPVs(data)
	})
	t.Run("NoDoubtfulTwin", func(t *testing.T) {
		t.Parallel()
		s := withFiles(t, inClassOnly)
		s.startInPod("--delete-delay=24h")
		class := s.Class(t, accessPointClass())
		old := s.releaseNew("data", class)
		data := s.createAndFill("data", class)
		s.wantStillWaiting(old)
		s.setDeleteDelay(class, "1s")
		s.awaitVerdict(old.Name, mentioning(data.pv.Name))
		s.wantKept(data)
	})
	t.Run("NotWholeExport", testWholeExportIsKept)
	t.Run("NoVolumeInside", testParentOfACorrectedClassIsKept)
	t.Run("NoPVLeadsInto", testVolumeOfASecondNamespaceIsKept)
}

// wantKept fails the test if the sidecar deletes the data when it has had the time to.
func (s *environment) wantKept(data userData) {
	s.t.Helper()
	s.passBy()
	s.wantIntact(data)
}
