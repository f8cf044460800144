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
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// In these tests, the driver returns storage that somebody else uses, or that it is deleting.

// The hand-written PersistentVolume has no CSI source and the class reuses directories, so it is no twin.
func TestStuckClaimThatIsBoundByHandKeepsItsFiles(t *testing.T) {
	t.Parallel()
	// The sidecars of other tests see that PersistentVolume too, so it needs a path of its own.
	s, class, older := withOlderFiles(t, existingStorage{olderSubDir.habits, subDirClass("by-hand-${pvc.metadata.name}").Obj().Parameters})
	repair := s.requestDuringOutage(class)

	pv := fixture.PV("static-"+s.Namespace).Class(class).Policy(corev1.PersistentVolumeReclaimRetain).NFS("nas.example.com", "/export/by-hand-data").Obj()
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

var namedAfterClaim = existingStorage{
	memdriver.Habits{DirectoryParameter: "nameTemplate", HandleIsDirectory: true},
	map[string]string{"nameTemplate": "${pvc.metadata.name}"},
}

// holdDeletion deletes the PVC, and returns while the driver is deleting its volume.
func (s *environment) holdDeletion(data userData) (finish func()) {
	deleting, finish := memdriver.Block("DeleteVolume")
	s.Driver.Add(deleting)
	s.removeClaims(data.pv.Spec.ClaimRef.Name)
	await.Until(s.t, "the driver is deleting the volume", func() bool { return len(s.deletesOf(data.pv)) > 0 })
	return finish
}

func TestRecreatedClaimDoesNotGetAHandleThatIsBeingDeleted(t *testing.T) {
	t.Parallel()
	for name, storage := range map[string]existingStorage{
		"a path":                olderPath,
		"named after the claim": namedAfterClaim,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, storage.habits)
			s.startInPod()
			class := s.Class(t, fixture.Class("c").Parameters(storage.parameters))
			finishDeleting := s.holdDeletion(s.createAndFill("data", class))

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

func TestStaticNFSVolumeCountsAtTheEndOfADelay(t *testing.T) {
	t.Parallel()
	const endDelay = "1s"
	for claim, finish := range map[string]func(s *environment, ws *manual.Workstation, class string, data userData){
		"still-mounted": func(s *environment, _ *manual.Workstation, class string, data userData) {
			s.setDeleteDelay(class, endDelay)
			s.awaitOnlyPVs()
			s.wantIntact(data)
			s.sidecar.Says(s.t, `reason="shared"`, await.Patience)
		},
		"undeleted-after-a-look": func(s *environment, ws *manual.Workstation, _ string, data userData) {
			ws.Run("kubectl delete pvc/look pv/" + s.Namespace + " -n " + s.Namespace)
			ws.Run("kubectl csi-provisioner undelete --as-claim=back pv/" + data.pv.Name)
			s.wantBackIn("back", data)
		},
		"erased-after-a-wait": func(s *environment, ws *manual.Workstation, class string, data userData) {
			ws.Run("kubectl patch pv " + s.Namespace + ` -p '{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}'`)
			s.setDeleteDelay(class, endDelay)
			s.awaitVerdict(data.pv.Name, func(event corev1.Event) bool { return event.Reason == "VolumeFailedDelete" })
			for _, command := range []string{"deleted -n " + s.Namespace, "status -n " + s.Namespace, "explain pv/" + data.pv.Name} {
				_, output := ws.Try("kubectl csi-provisioner " + command + " -o json")
				wantOutput(s.t, output, "may have the data of PersistentVolume")
			}

			ws.Run("kubectl delete pvc/look pv/" + s.Namespace + " -n " + s.Namespace)
			s.Empty(s.t)
		},
	} {
		t.Run(claim, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, olderSubDir.habits)
			s.startLeader(controllerPod)
			// Every sidecar sees a static PV, so its path must differ from those of other tests.
			class := s.Class(t, subDirClass(s.Namespace))
			s.setDeleteDelay(class, "24h")
			data := s.createAndFill(claim, class)
			s.release(data.pv)

			static := fixture.PV(s.Namespace).Class(s.Namespace).Policy(corev1.PersistentVolumeReclaimRetain).NFS("nas.example.com", "/export/"+s.Namespace)
			cluster.Create(t, s.Client.CoreV1().PersistentVolumes().Create, static.Obj())
			s.awaitPV(s.Namespace, "is Available", func(pv *corev1.PersistentVolume) bool { return pv.Status.Phase == corev1.VolumeAvailable })
			s.Claim(t, fixture.Claim("look").Class(s.Namespace).Volume(s.Namespace))
			s.Bound(t, "look")

			finish(s, manual.NewWorkstation(t, s.World), class, data)
		})
	}
}

func TestStaticNFSVolumeProtectsAnOwnDirectory(t *testing.T) {
	t.Parallel()
	// release deletes the PVC of a volume without a delay, whose directory the PVC "look" has mounted.
	release := func(t *testing.T, policy corev1.PersistentVolumeReclaimPolicy) (*environment, userData) {
		t.Helper()
		s := withFiles(t, olderSubDir.habits)
		s.startLeader(controllerPod)
		data := s.createAndFill("data", s.Class(t, subDirClass("${pv.metadata.name}")))
		static := fixture.PV(s.Namespace).Class(s.Namespace).Policy(policy).NFS("nas.example.com", "/export/"+data.pv.Name)
		cluster.Create(t, s.Client.CoreV1().PersistentVolumes().Create, static.Obj())
		s.awaitPV(s.Namespace, "is Available", isAvailableVolume)
		s.Claim(t, fixture.Claim("look").Class(s.Namespace).Volume(s.Namespace))
		s.Bound(t, "look")
		s.passBy() // The sidecar's cache now has the PV.
		s.removeClaims("data")
		return s, data
	}

	t.Run("with Retain", func(t *testing.T) {
		t.Parallel()
		s, data := release(t, corev1.PersistentVolumeReclaimRetain)
		s.awaitOnlyPVs()
		s.wantIntact(data)
		s.sidecar.Says(t, `reason="shared"`, await.Patience)
	})
	t.Run("with Delete", func(t *testing.T) {
		t.Parallel()
		s, data := release(t, corev1.PersistentVolumeReclaimDelete)
		s.awaitVerdict(data.pv.Name, mentioning("may have the data of PersistentVolume"))
		s.wantIntact(data)
		ws := manual.NewWorkstation(t, s.World)
		for _, command := range []string{"deleted -n " + s.Namespace, "status -n " + s.Namespace, "explain pv/" + data.pv.Name} {
			_, output := ws.Try("kubectl csi-provisioner " + command + " -o json")
			wantOutput(t, output, "may have the data of PersistentVolume")
		}

		s.removeClaims("look") // Kubernetes can't delete the hand-written PV, which stays behind.
		s.Empty(t)
	})
}

func TestApplyAndDeleteDuringASlowDeletionLeaksNothing(t *testing.T) {
	t.Parallel()
	s := withFiles(t, namedAfterClaim.habits)
	s.startInPod()
	class := s.Class(t, fixture.Class("c").Parameters(namedAfterClaim.parameters))
	finishDeleting := s.holdDeletion(s.createAndFill("data", class))

	s.Claim(t, fixture.Claim("data").Class(class))
	s.Event(t, "data", "WaitForDeletion")
	s.removeClaims("data")
	// Once the sidecar has served a later PVC, its cache shows that deletion.
	later := s.createAndFill("later", class)
	finishDeleting()

	s.awaitOnlyPVs(later)
	expect(t, len(s.Driver.Volumes()) == 1, "only the later volume", s.Driver.Volumes())
}
