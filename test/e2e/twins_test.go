package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// These tests show which volumes hold the deletion of another, and which only look as if they should.

const annDirectory = "provisioner.storage.kubernetes.io/directory"

func TestDeletionReadsNoVolumeThatOnlyHasItsServer(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "twenty volumes, and a restart")
	s := withFiles(t, memdriver.Habits{CommonAttributes: map[string]string{"server": "nas.example.com"}})
	s.startInPod()
	class := s.Class(t, fixture.Class("c"))
	var others []userData
	for name := range s.requestMany(20, class) {
		others = append(others, s.fill(name, 1))
	}
	doomed := s.createAndFill("doomed", class).pv
	s.killIdle()
	s.release(doomed)
	s.startInPod("-v=6")
	s.awaitOnlyPVs(others...)
	s.wantVolumeCount(len(others))
	requests := requestsOf(t, s.sidecar.Log())
	about := func(pv *corev1.PersistentVolume) func(request) bool {
		return func(r request) bool { return strings.Contains(r.line, "/persistentvolumes/"+pv.Name) }
	}
	if !slices.ContainsFunc(requests, about(doomed)) {
		t.Fatal("the log shows no request for the deleted volume")
	}
	for _, other := range others {
		if i := slices.IndexFunc(requests, about(other.pv)); i >= 0 {
			t.Errorf("a request for another volume: %s", requests[i].line)
		}
	}
}

func TestVolumesThatOnlyLookSharedAreDeleted(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		habits     memdriver.Habits
		parameters map[string]string
	}{
		"the claim's name in the handle": {
			memdriver.Habits{ParentParameter: "pool"}, map[string]string{"pool": "data", "tags": "claim=${pvc.metadata.name}"},
		},
		"a parent directory": {memdriver.Habits{ParentParameter: "subDir", DirectoryAttributes: true}, map[string]string{"subDir": "volumes"}},
		"a common attribute": {memdriver.Habits{CommonAttributes: map[string]string{"share": "true"}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, tc.habits)
			s.startInPod()
			b := fixture.Class("c").Parameters(tc.parameters)
			class := s.Class(t, b)
			old := s.createAndFill("data", class).pv
			s.setReclaimPolicy(old.Name, corev1.PersistentVolumeReclaimRetain)
			s.release(old)
			s.createClassAgain(class, b)
			successor := s.createAndFill("data", class)
			s.setReclaimPolicy(old.Name, corev1.PersistentVolumeReclaimDelete)
			s.awaitOnlyPVs(successor)
			s.wantVolumeCount(1)
		})
	}
}

func TestStaticVolumeIsTheLastOfADirectory(t *testing.T) {
	t.Parallel()
	s := withFiles(t, inAttributes)
	s.startInPod()
	data := s.createAndFill("data", s.Class(t, subDirClass("photos")))
	static := fixture.PV("static-" + s.Namespace).Driver(s.Driver.Name()).Class("static").Obj()
	static.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas.example.com", "share": "/export/photos"}
	s.createPV(static)
	s.passBy()
	s.DeleteClaim(t, "data")
	s.awaitOnlyPVs(userData{pv: static})
	s.wantIntact(data)
	await.Eventually(t, "the kept volume is reported", func(context.Context) (bool, error) {
		return len(reportsOf(s.sidecar, data.pv.Name)) > 0, nil
	})
}

// The new claim is bound while the old volume waits, and only then the delay ends.
func TestEndOfADelayLeavesAFixedShareAndARenamedServer(t *testing.T) {
	t.Parallel()
	fixedShare := map[string]string{"storageAccount": "files", "shareName": "fixed"}
	for name, tc := range map[string]struct {
		habits        memdriver.Habits
		before, after *fixture.ClassBuilder
		doubtful      bool
	}{
		"a fixed share": {
			memdriver.Habits{DirectoryParameter: "shareName", DirectoryAttributes: true, HandleNamesAccount: true},
			fixture.Class("c").Parameters(fixedShare), fixture.Class("d").Parameters(fixedShare), false,
		},
		"a server under a new name": {
			inAttributes, subDirClass("fixed"),
			fixture.Class("d").Parameters(map[string]string{"server": "new.example.com", "share": "/export", "subDir": "fixed"}), true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, tc.habits)
			s.startInPod("--delete-delay=24h")
			before, after := s.Class(t, tc.before), s.Class(t, tc.after)
			old := s.releaseNew("old", before)
			s.awaitPromise(old.Name, 24*time.Hour)
			data := s.createAndFill("new", after)
			s.wantStillWaiting(old)
			s.setDeleteDelay(before, "1s")
			if tc.doubtful {
				s.awaitPVEvent(old.Name, corev1.EventTypeWarning, data.pv.Name)
				s.awaitOnlyPVs(data, userData{pv: old})
			} else {
				s.awaitOnlyPVs(data)
			}
			s.setDeleteDelay(after, "1s")
			s.DeleteClaim(t, "new")
			s.Empty(t)
		})
	}
}

func TestVolumeThatArchivesStaysLast(t *testing.T) {
	t.Parallel()
	habits := inAttributes
	habits.ArchiveParameter = "onDelete"
	s := withFiles(t, habits)
	s.startInPod()
	archiving := s.createAndFill("archiving", s.Class(t, subDirClass("fixed").Parameter("onDelete", "archive")))
	erasing := s.Class(t, fixture.Class("d").Parameters(subDirClass("fixed").Obj().Parameters))
	data := s.createAndFill("erasing", erasing)
	s.release(archiving.pv)
	s.awaitVerdict(archiving.pv.Name, mentioning(data.pv.Name))
	s.awaitOnlyPVs(data, userData{pv: archiving.pv})
	s.DeleteClaim(t, "erasing")
	s.Empty(t)
	s.wantIntactIn(s.Driver.ArchivedFiles, data)
}

func TestAttachedTwinHoldsTheVolume(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{Dir: t.TempDir(), Capabilities: memdriver.AllCapabilities()})
	s.startInPod()
	data := s.createAndFill("data", s.Class(t, fixture.Class("c")))
	s.killIdle()
	detach := s.attach("data")
	s.release(data.pv)
	twin := fixture.PV("twin-" + s.Namespace).ProvisionedBy(s.Driver.Name()).Handle(data.pv.Spec.CSI.VolumeHandle).
		BoundTo(fixture.Claim("gone").Namespace(s.Namespace).UID("gone").Obj()).Obj()
	s.createPV(twin)
	s.awaitPV(twin.Name, "is released", isReleased)
	s.startInPod()
	s.awaitVerdict(twin.Name, mentioning(data.pv.Name))
	s.wantKept(data)
	detach()
	s.Empty(t)
}

// Whatever happens to the PersistentVolume, the driver may go on deleting for 18 timeouts after the last call.
func TestClaimWaits18TimeoutsAfterADeletionThatWasCutOff(t *testing.T) {
	t.Parallel()
	const timeout = time.Second
	for name, interfere := range map[string]func(*environment, *corev1.PersistentVolume){
		"Retain is set": func(s *environment, pv *corev1.PersistentVolume) {
			s.setReclaimPolicy(pv.Name, corev1.PersistentVolumeReclaimRetain)
		},
		"the class gets a delay": func(s *environment, pv *corev1.PersistentVolume) { s.setDeleteDelay(pv.Spec.StorageClassName, "24h") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster.Long(t, "it waits for 18 timeouts")
			s := withFiles(t, inAttributes)
			s.startInPod(fmt.Sprint("--delete-timeout=", timeout))
			class := s.Class(t, subDirClass(directoryOfClaim))
			old := s.createAndFill("data", class).pv
			s.Driver.Add(memdriver.Fail("DeleteVolume", codes.Aborted, 0))
			s.release(old)
			await.Eventually(t, "DeleteVolume was called", func(context.Context) (bool, error) { return len(s.deletesOf(old)) > 0, nil })
			claim := s.Claim(t, fixture.Claim("data").Class(class))
			s.Event(t, "data", "WaitForDeletion")
			interfere(s, old)
			s.fill("data", 1)
			deletes := s.deletesOf(old)
			if pause := s.createsOf(volumeNameOf(claim))[0].Begin.Sub(deletes[len(deletes)-1].Begin); pause < 18*timeout {
				t.Errorf("CreateVolume came %s after the last DeleteVolume, want at least %s", pause, 18*timeout)
			}
		})
	}
}

func TestClaimGetsItsDirectoryIfRetainIsSetWhileDeleteVolumeHangs(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits for 18 timeouts")
	s := withFiles(t, inAttributes)
	s.startInPod("--delete-timeout=1s")
	class := s.Class(t, subDirClass(directoryOfClaim))
	old := s.createAndFill("data", class).pv
	s.Driver.Add(memdriver.Hang("DeleteVolume", 0))
	s.release(old)
	await.Eventually(t, "DeleteVolume was called", func(context.Context) (bool, error) { return len(s.deletesOf(old)) > 0, nil })
	s.setReclaimPolicy(old.Name, corev1.PersistentVolumeReclaimRetain)
	s.Claim(t, fixture.Claim("data").Class(class))
	s.Event(t, "data", "WaitForDeletion")
	s.Bound(t, "data")
}

// The driver goes on deleting after the crash, and the next process finds a PV that is no longer due.
func TestNewClaimKeepsItsFilesAfterASlowDeletionAndALateRetain(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits for 18 timeouts")
	s := withFiles(t, inAttributes)
	s.startInPod("--delete-timeout=1s")
	class := s.Class(t, subDirClass(directoryOfClaim))
	old := s.createAndFill("data", class).pv
	finish := make(chan struct{})
	s.Driver.Add(memdriver.Rule{Method: "DeleteVolume", Hold: finish})
	s.release(old)
	s.awaitDeleteCallFor(old)
	s.sidecar.Kill()
	s.setReclaimPolicy(old.Name, corev1.PersistentVolumeReclaimRetain)

	claim := s.Claim(t, fixture.Claim("data").Class(class))
	s.startInPod("--delete-timeout=1s")
	await.Until(t, "the PVC waits or has got its directory", func() bool {
		return len(s.createsOf(volumeNameOf(claim))) > 0 ||
			slices.ContainsFunc(eventObjects(t, s.World, s.Namespace, "data"), mentioning("Waiting until the driver has deleted"))
	})
	if len(s.createsOf(volumeNameOf(claim))) > 0 {
		t.Error("the PVC has got the directory while the driver is deleting it")
	}
	close(finish)
	s.wantKept(s.fill("data", 1))
}

func TestDelayThatIsAddedLaterOutlastsItsClass(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	s.startInPod()
	class := s.Class(t, fixture.Class("c"))
	data := s.createAndFill("data", class)
	s.setDeleteDelay(class, "72h")
	s.awaitPV(data.pv.Name, "has the copy while it is bound", func(pv *corev1.PersistentVolume) bool {
		return pv.Annotations[wellknown.AnnDeleteDelay] != ""
	})
	s.killIdle()
	if err := s.Client.StorageV1().StorageClasses().Delete(t.Context(), class, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.release(data.pv)
	s.startInPod()
	s.awaitPromise(data.pv.Name, 72*time.Hour)
	s.wantKept(data)
}

func TestAccessPointsGetTheirDirectoryAsAnAnnotation(t *testing.T) {
	t.Parallel()
	s := withFiles(t, inClassOnly)
	s.startInPod()
	class := s.Class(t, accessPointClass().Parameter("fileSystemId", "fs-7").Parameter("basePath", "/claims"))
	pv := s.createAndFill("data", class).pv
	want := "fs-7:/claims/" + s.Namespace + "/data"
	if got := pv.Annotations[annDirectory]; got != want {
		t.Errorf("annotation %q, want %q", got, want)
	}
	// Without the annotation, it is the volume of an earlier release.
	s.killIdle()
	s.changePV(pv.Name, func(live *corev1.PersistentVolume) { delete(live.Annotations, annDirectory) })
	s.setDeleteDelay(class, "24h")
	s.startInPod()
	s.awaitPV(pv.Name, "has the annotation", func(live *corev1.PersistentVolume) bool { return live.Annotations[annDirectory] == want })
}

// Saved YAML has the annotation that says that the claim was bound, so Kubernetes takes the claim for Lost.
func TestPrintedCommandBindsAClaimFromSavedYAML(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"data", "renamed"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			s.startInPod()
			data := s.createAndFill("data", s.Class(t, fixture.Class("c")))
			saved, _ := s.Bound(t, "data")
			s.killIdle()
			s.release(data.pv)
			saved.Name, saved.UID, saved.ResourceVersion = name, "", ""
			cluster.Create(t, s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Create, saved)
			s.startInPod()
			const start = "kubectl patch pv "
			events := s.awaitPVEvent(data.pv.Name, corev1.EventTypeNormal, start)
			s.wantKept(data)
			_, command, _ := strings.Cut(events[slices.IndexFunc(events, mentioning(start))].Message, start)
			manual.NewWorkstation(t, s.World).Run(start + strings.TrimSuffix(command, "`"))
			s.Bound(t, name)
			s.wantIntact(data)
		})
	}
}

func TestDoubtfulTwinWithRetainKeepsTheVolumeWithAReport(t *testing.T) {
	t.Parallel()
	s := withFiles(t, inClassOnly)
	s.startInPod("--delete-delay=24h")
	class := s.Class(t, accessPointClass())
	old := s.releaseNew("data", class)
	data := s.createAndFill("data", class)
	s.wantStillWaiting(old)
	s.setReclaimPolicy(data.pv.Name, corev1.PersistentVolumeReclaimRetain)
	s.passBy()
	s.setDeleteDelay(class, "1s")
	s.awaitOnlyPVs(data)
	await.Eventually(t, "the kept volume is reported", func(context.Context) (bool, error) {
		return len(reportsOf(s.sidecar, old.Name)) > 0, nil
	})
}

func TestDoubtfulTwinHoldsNoVolumeWithoutADelay(t *testing.T) {
	t.Parallel()
	habits := inClassOnly
	habits.DeleteKeepsDirectory = true
	s := withFiles(t, habits)
	s.startInPod()
	class := s.Class(t, accessPointClass().Parameter("subPathPattern", "fixed"))
	s.createAndFill("first", class)
	data := s.createAndFill("second", class)
	s.DeleteClaim(t, "first")
	s.awaitOnlyPVs(data)
	s.wantVolumeCount(1)
}
