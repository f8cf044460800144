package e2e

import (
	"context"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// In these tests, the driver returns storage that somebody else uses, or that it is deleting.

// The hand-written PersistentVolume has no CSI source, so nothing shows that it uses the directory.
func TestStuckClaimThatIsBoundByHandKeepsItsFiles(t *testing.T) {
	t.Parallel()
	s, class, older := withOlderFiles(t, olderSubDir)
	repair := s.requestDuringOutage(class)

	pv := fixture.PV("static-" + s.Namespace).Class(class).Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{
		NFS: &corev1.NFSVolumeSource{Server: "nas.example.com", Path: "/export/data"},
	}
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: s.Namespace, Name: "data"}
	cluster.Create(t, s.Client.CoreV1().PersistentVolumes().Create, pv)
	s.Bound(t, "data")
	repair()
	s.awaitOnlyPVs()

	s.wantIntact(older)
	s.sidecar.Says(t, `reason="shared"`, await.Patience)
}

func TestStopDuringTheFirstCallOfADeletedClaimKeepsOlderFiles(t *testing.T) {
	t.Parallel()
	s, class, older := withOlderFiles(t, olderSubDir)
	creating, finishCreating := memdriver.Block("CreateVolume")
	s.Driver.Add(creating)
	s.Claim(t, fixture.Claim("data").Class(class))
	if _, err := s.Driver.WaitStarted(t.Context(), "CreateVolume", 1); err != nil {
		t.Fatal(err)
	}
	s.removeClaims("data")

	first := s.sidecar
	first.Terminate()
	first.Says(t, "Stopping", await.Patience)
	finishCreating()
	first.Exits(t, await.Patience)

	s.startInPod(shortSettling)
	s.awaitOnlyPVs()
	s.wantIntact(older)
	if len(reportsOf(first, `reason="shared"`)) == 0 {
		t.Error("the directory was not reported")
	}
}

func TestRecreatedClaimDoesNotGetAHandleThatIsBeingDeleted(t *testing.T) {
	t.Parallel()
	for name, storage := range map[string]existingStorage{
		"a path": olderPath,
		"named after the claim": {
			memdriver.Habits{DirectoryParameter: "nameTemplate", HandleIsDirectory: true},
			map[string]string{"nameTemplate": "${pvc.metadata.name}"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, storage.habits)
			s.startInPod()
			class := s.Class(t, fixture.Class("c").Parameters(storage.parameters))
			old := s.createAndFill("data", class)

			deleting, finishDeleting := memdriver.Block("DeleteVolume")
			s.Driver.Add(deleting)
			s.removeClaims("data")
			await.Until(t, "the driver is deleting the volume", func() bool { return len(s.deletesOf(old.pv)) > 0 })

			s.Claim(t, fixture.Claim("data").Class(class))
			await.Eventually(t, "the claim waits, or has a PersistentVolume", func(ctx context.Context) (bool, error) {
				pvs, err := s.PVs(ctx)
				isWait := func(event corev1.Event) bool { return event.Reason == "WaitForDeletion" }
				return len(pvs) > 1 || slices.ContainsFunc(eventObjects(t, s.World, s.Namespace, "data"), isWait), err
			})
			finishDeleting()
			await.Until(t, "the driver has finished", func() bool { return !s.Driver.AtWork() })

			s.awaitOnlyPVs(s.fill("data", 1))
		})
	}
}
