package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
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
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// In these tests volumes are directories of a file server, which several handles can share. Their files are the data.

const directoryOfClaim = "${pvc.metadata.namespace}/${pvc.metadata.name}"

// The ways in which a driver tells the directory of a volume.
var (
	inAttributes = memdriver.Habits{DirectoryParameter: "subDir", DirectoryAttributes: true, CopyAtEachCall: true}
	inClassOnly  = memdriver.Habits{DirectoryParameter: "subPathPattern", HandleHidesDirectory: true}
)

func subDirClass(subDir string) *fixture.ClassBuilder {
	return fixture.Class("c").Parameters(map[string]string{"server": "nas.example.com", "share": "/export", "subDir": subDir})
}

func accessPointClass() *fixture.ClassBuilder {
	return fixture.Class("c").Parameters(map[string]string{"subPathPattern": "${.PVC.namespace}/${.PVC.name}", "ensureUniqueDirectory": "false"})
}

func (s *environment) wantIntactIn(read func(handle string) (map[string]string, error), data userData) {
	s.t.Helper()
	files, err := read(data.pv.Spec.CSI.VolumeHandle)
	intact := 0
	for _, text := range files {
		if text == data.pv.Name {
			intact++
		}
	}
	if intact != data.files {
		s.t.Fatalf("DATA LOST: %d of the %d files of claim %s are as they were written (%v)", intact, data.files, data.pv.Spec.ClaimRef.Name, err)
	}
}

// awaitVerdict waits until the PersistentVolume is gone, or has an event of the sidecar that is wanted.
func (s *environment) awaitVerdict(pv string, wanted func(corev1.Event) bool) {
	s.t.Helper()
	await.Eventually(s.t, pv+" is gone or has the event", func(ctx context.Context) (bool, error) {
		if _, err := s.Client.CoreV1().PersistentVolumes().Get(ctx, pv, metav1.GetOptions{}); err != nil {
			return true, sidecar.IgnoreNotFound(err)
		}
		return slices.ContainsFunc(eventObjects(s.t, s.World, metav1.NamespaceDefault, pv), wanted), nil
	})
}

// mentioning returns a test for events with the text.
func mentioning(text string) func(corev1.Event) bool {
	return func(event corev1.Event) bool { return strings.Contains(event.Message, text) }
}

func (s *environment) setReclaimPolicy(pv string, policy corev1.PersistentVolumeReclaimPolicy) {
	s.t.Helper()
	s.changePV(pv, func(live *corev1.PersistentVolume) { live.Spec.PersistentVolumeReclaimPolicy = policy })
}

// createClassAgain replaces the class with that of the builder, which must have the same name.
func (s *environment) createClassAgain(class string, b *fixture.ClassBuilder) {
	s.t.Helper()
	if err := s.Client.StorageV1().StorageClasses().Delete(s.t.Context(), class, metav1.DeleteOptions{}); err != nil {
		s.t.Fatal(err)
	}
	s.Class(s.t, b)
}

// wantStillWaiting checks that the sidecar has neither deleted the released volume nor let go of its PersistentVolume.
// A test of an overlap with that wait would show nothing otherwise.
func (s *environment) wantStillWaiting(pv *corev1.PersistentVolume) {
	s.t.Helper()
	if calls := s.deletesOf(pv); len(calls) > 0 || len(s.usersOfDirectory([]string{pv.Name})) == 0 {
		s.t.Fatalf("PersistentVolume %s has stopped waiting too early; calls of DeleteVolume: %v", pv.Name, calls)
	}
}

// A claim is deleted during its restore, and the pod restarts. The driver would copy the snapshot again at a replay.
func TestReplayDoesNotOverwriteTheFilesOfANewClaim(t *testing.T) {
	t.Parallel()
	const files = 500
	s := withFiles(t, inAttributes)
	s.startInPod()
	class := s.Class(t, subDirClass(directoryOfClaim))
	s.Claim(t, fixture.Claim("source").Class(class))
	source := s.fill("source", files)
	s.createSnapshot("backup", "source")
	s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Times: 1, Lag: time.Hour})
	orphan := volumeNameOf(s.Claim(t, fixture.Claim("data").Class(class).FromSnapshot("backup")))
	s.waitForVolumes(2)
	s.removeClaims("data")
	s.sidecar.Kill()
	if err := s.Driver.Restart(); err != nil {
		t.Fatal(err)
	}

	slowCopy, finishCopy := memdriver.Block("CreateVolume")
	slowCopy.Key = orphan
	s.Driver.Add(slowCopy)
	s.startInPod()
	s.Claim(t, fixture.Claim("data").Class(class))
	data := s.fill("data", files)
	finishCopy()
	await.Eventually(t, "the operation has ended", func(context.Context) (bool, error) {
		return s.countRecords() == 0 || slices.ContainsFunc(s.createsOf(orphan)[1:], func(call memdriver.Call) bool { return call.Worked }), nil
	})
	s.wantIntact(data)
	s.awaitOnlyPVs(source, data)
	if calls := s.createsOf(orphan); len(calls) > 1 {
		t.Errorf("the orphan was replayed: %v", calls[1:])
	}
}

// All claims of a namespace have one directory. One of them is deleted before it is bound.
func TestClaimThatNeverBoundLeavesItsNeighborsFiles(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the settling time after a call that was cut off")
	for name, killed := range map[string]bool{"the pod is killed": true, "the pod lives on": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, inAttributes)
			s.startInPod()
			class := s.Class(t, subDirClass("${pvc.metadata.namespace}"))
			neighbor := s.createAndFill("neighbor", class)
			endTrouble := s.Driver.Add(memdriver.FailLate("CreateVolume", codes.Unavailable, 0))
			s.Claim(t, fixture.Claim("never-bound").Class(class))
			s.waitForVolumes(2)
			if killed {
				s.sidecar.Kill()
			}
			s.removeClaims("never-bound")
			endTrouble()
			if killed {
				s.startInPod("--create-timeout=1s") // A deletion would wait for three of these.
			}
			s.awaitOnlyPVs(neighbor)
			if reports := reportsOf(s.sidecar, ""); len(reports) > 0 {
				t.Errorf("reports %q, want none: a PersistentVolume has the directory", reports)
			}
			s.DeleteClaim(t, "neighbor")
			s.Empty(t)
		})
	}
}

// An old volume has the directory of its namesake, and is due when the class gives each volume its own directory.
func TestChangedClassDoesNotEraseTheDirectoryOfANamesake(t *testing.T) {
	t.Parallel()
	s := withFiles(t, inAttributes)
	s.startInPod()
	class := s.Class(t, subDirClass(directoryOfClaim))
	old := s.createAndFill("data", class).pv
	s.setReclaimPolicy(old.Name, corev1.PersistentVolumeReclaimRetain)
	s.removeClaims("data")
	data := s.createAndFill("data", class)
	s.createClassAgain(class, subDirClass(directoryOfClaim+"/${pv.metadata.name}"))
	s.setReclaimPolicy(old.Name, corev1.PersistentVolumeReclaimDelete)
	s.awaitOnlyPVs(data)
	s.DeleteClaim(t, "data")
	s.Empty(t)
}

// The claims are deleted and applied again while the driver still deletes their directories.
func TestNewClaimsKeepTheirDirectoriesAfterDeleteAndApply(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		habits  memdriver.Habits
		class   *fixture.ClassBuilder
		timeout string
		killed  bool
	}{
		"within the deadline":    {inAttributes, subDirClass(directoryOfClaim), "1m", false},
		"past the deadline":      {inAttributes, subDirClass(directoryOfClaim), "200ms", false},
		"the sidecar is killed":  {inAttributes, subDirClass(directoryOfClaim), "1m", true},
		"behind an access point": {inClassOnly, accessPointClass(), "200ms", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const claims = 12
			s := withFiles(t, tc.habits)
			s.startInPod("--delete-timeout=" + tc.timeout)
			class := s.Class(t, tc.class)
			var names []string
			var old []*corev1.PersistentVolume
			for name := range s.requestMany(claims, class) {
				_, pv := s.Bound(t, name)
				names, old = append(names, name), append(old, pv)
			}
			deleting, finishDeleting := memdriver.Block("DeleteVolume")
			s.Driver.Add(deleting)
			s.removeClaims(names...)
			await.Eventually(t, "the driver deletes each volume", func(context.Context) (bool, error) {
				return !slices.ContainsFunc(old, func(pv *corev1.PersistentVolume) bool { return len(s.deletesOf(pv)) == 0 }), nil
			})
			if tc.killed {
				s.killIdle()
			}
			for _, name := range names {
				s.Claim(t, fixture.Claim(name).Class(class))
			}
			if tc.killed {
				s.startInPod()
			}
			for i, name := range names {
				await.Eventually(t, "claim "+name+" is bound, or is told what it waits for", func(ctx context.Context) (bool, error) {
					claim, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, name, metav1.GetOptions{})
					told := slices.ContainsFunc(eventObjects(t, s.World, s.Namespace, name), func(event corev1.Event) bool {
						return event.InvolvedObject.UID == claim.UID && strings.Contains(event.Message, old[i].Name)
					})
					return told || claim.Status.Phase == corev1.ClaimBound, err
				})
			}
			_, explained, _ := runCommand(t, sidecar.Options{Kubeconfig: s.Cluster.Kubeconfig()}, "explain", "-n", s.Namespace, names[0])
			if !strings.Contains(explained, "pv/"+old[0].Name) {
				t.Errorf("explain does not name the deletion that claim %s waits for:\n%s", names[0], explained)
			}
			finishDeleting()

			var written []userData
			for _, name := range names {
				written = append(written, s.fill(name, 1))
			}
			await.Eventually(t, "the driver has finished each deletion", func(context.Context) (bool, error) {
				return !s.Driver.AtWork(), nil
			})
			s.awaitOnlyPVs(written...)
		})
	}
}

// While a volume waits for its delay, a new claim gets its directory.
func TestEndOfADelayLeavesTheDataOfANewClaim(t *testing.T) {
	t.Parallel()
	archiving := inAttributes
	archiving.ArchiveOnDelete = true
	for name, tc := range map[string]struct {
		habits   memdriver.Habits
		class    *fixture.ClassBuilder
		newClaim string
	}{
		"a fixed directory":  {inAttributes, subDirClass("fixed"), "other"},
		"reused directories": {inClassOnly, accessPointClass(), "data"},
		"an archive": {
			archiving, fixture.Class("c").Parameters(map[string]string{"source": "//nas.example.com/export", "subDir": directoryOfClaim}), "data",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, tc.habits)
			s.startInPod("--delete-delay=24h")
			class := s.Class(t, tc.class)
			old := s.releaseNew("data", class)
			s.awaitPVEvent(old.Name, corev1.EventTypeNormal, "Delete delay")
			data := s.createAndFill(tc.newClaim, class)
			s.wantStillWaiting(old)
			s.setDeleteDelay(class, "1s")
			s.awaitVerdict(old.Name, mentioning(data.pv.Name))
			s.wantIntact(data)

			s.DeleteClaim(t, tc.newClaim)
			s.Empty(t)
			if tc.habits.ArchiveOnDelete {
				s.wantIntactIn(s.Driver.ArchivedFiles, data)
			}
			if !tc.habits.DirectoryAttributes {
				return
			}
			// A directory that is known is left to its last volume, which is nothing to report.
			if calls, reports := s.deletesOf(old), reportsOf(s.sidecar, ""); len(calls)+len(reports) > 0 {
				t.Errorf("calls %v and reports %q for the old volume, want none", calls, reports)
			}
			s.awaitPVEvent(old.Name, corev1.EventTypeNormal, data.pv.Name)
		})
	}
}

func TestVolumesThatAreDueTogetherDeleteTheirDirectoryOnceAndLast(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "forty volumes, and several restarts")
	for _, kills := range []int{0, 4} {
		t.Run(fmt.Sprint(kills, " kills"), func(t *testing.T) {
			t.Parallel()
			const claims = 20
			s := withFiles(t, inAttributes)
			s.startInPod()
			var released []string
			for name := range s.requestMany(claims, s.Class(t, subDirClass("fixed"))) {
				released = append(released, s.fill(name, 1).pv.Name)
			}
			s.killIdle()
			for i := range claims {
				s.DeleteClaim(t, fmt.Sprint("data-", i))
			}
			for _, pv := range released {
				s.awaitPV(pv, "is released", isReleased)
			}

			var mu sync.Mutex
			var early []string
			s.Driver.Add(memdriver.Rule{Method: "DeleteVolume", When: func(call memdriver.Call) bool {
				mu.Lock()
				defer mu.Unlock()
				if users := s.usersOfDirectory(released); len(users) > 1 {
					early = append(early, fmt.Sprintf("%s, while there are %v", call.Key, users))
				}
				return false
			}})
			mostCalls := 1
			for range kills {
				before := len(s.usersOfDirectory(released))
				s.startInPod("--kube-api-qps=50", "--kube-api-burst=5") // so that the kill finds it in the middle
				await.Eventually(t, "a PersistentVolume has gone", func(context.Context) (bool, error) {
					return len(s.usersOfDirectory(released)) < max(before, 1), nil
				})
				s.sidecar.Kill()
				if len(s.usersOfDirectory(released)) <= 1 {
					mostCalls++ // The process may have died between the call and the removal of the last one.
				}
			}
			s.startInPod()
			s.Empty(t)

			calls := s.Driver.Calls("DeleteVolume")
			if len(calls) > mostCalls || slices.ContainsFunc(calls, func(call memdriver.Call) bool { return call.Key != calls[0].Key }) {
				t.Errorf("calls %v, want at most %d, all for one volume", calls, mostCalls)
			}
			mu.Lock()
			defer mu.Unlock()
			if len(early) > 0 {
				t.Errorf("DeleteVolume for %v", early)
			}
		})
	}
}

// After a restart, a claim waits for a deletion that the last process may have begun. But only the last volume of a
// directory gets that call, so the many before it hold back no claim.
func TestNewClaimDoesNotWaitBehindManyReleasedVolumes(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it creates 60 volumes")
	const claims = 60
	s := withFiles(t, inAttributes)
	s.startInPod()
	class := s.Class(t, subDirClass("fixed"))
	var names, released []string
	for name := range s.requestMany(claims, class) {
		_, pv := s.Bound(t, name)
		names, released = append(names, name), append(released, pv.Name)
	}
	s.killIdle()
	s.removeClaims(names...)
	for _, pv := range released {
		s.awaitPV(pv, "is released", isReleased)
	}

	s.Claim(t, fixture.Claim("new").Class(class))
	s.startInPod("--kube-api-qps=3", "--kube-api-burst=10") // so that it takes long to remove the PersistentVolumes
	data := s.fill("new", 1)
	left := len(s.usersOfDirectory(released))
	t.Logf("%d of %d released volumes are left", left, claims)
	if left <= claims/2 {
		t.Errorf("the claim was bound when only %d of %d released volumes were left, want most of them", left, claims)
	}
	s.Event(t, "new", "ProvisioningSucceeded") // An event about a wait would have come before this one.
	for _, event := range eventObjects(t, s.World, s.Namespace, "new") {
		if event.Reason == "WaitForDeletion" {
			t.Errorf("the claim has waited: %s", event.Message)
		}
	}

	s.killIdle()
	s.startInPod()
	s.awaitOnlyPVs(data)
	if calls := s.Driver.Calls("DeleteVolume"); len(calls) > 0 {
		t.Errorf("calls %v, want none while the new claim has the directory", calls)
	}
}

// usersOfDirectory returns those of the released PersistentVolumes that the sidecar has not let go of.
func (s *environment) usersOfDirectory(released []string) (users []string) {
	list, err := s.Client.CoreV1().PersistentVolumes().List(s.t.Context(), metav1.ListOptions{})
	if err != nil {
		s.t.Error(err)
		return nil
	}
	for _, pv := range list.Items {
		letGo := pv.DeletionTimestamp != nil && !slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
		if slices.Contains(released, pv.Name) && !letGo {
			users = append(users, pv.Name)
		}
	}
	return users
}

// An administrator's PersistentVolume has the whole path in its share, and a handle of any form.
func TestStaticVolumeKeepsTheDirectoryOfADeletedClaim(t *testing.T) {
	t.Parallel()
	s := withFiles(t, inAttributes)
	s.startInPod("--delete-delay=24h")
	data := s.createAndFill("data", s.Class(t, subDirClass("photos")))
	static := fixture.PV("static-" + s.Namespace).Driver(s.Driver.Name()).Class("static").Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	static.Spec.CSI.VolumeAttributes = map[string]string{"Server": "nas.example.com", "share": "/export/photos/"}
	cluster.Create(t, s.Client.CoreV1().PersistentVolumes().Create, static)
	s.DeleteClaim(t, "data")
	s.awaitOnlyPVs(userData{pv: static}) // Retain skips the delay.
	s.wantIntact(data)
	s.deletePV(static.Name)
}

func TestDeletionWithoutItsSecretGetsAWarning(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{SkipDeleteWithoutSecret: "password"})
	secrets := s.Client.CoreV1().Secrets(s.Namespace)
	cluster.Create(t, secrets.Create, fixture.Secret(s.Namespace, "login", map[string]string{"password": "x"}))
	s.startInPod()
	data := s.createAndFill("data", s.Class(t, fixture.Class("c").Parameters(map[string]string{
		"csi.storage.k8s.io/provisioner-secret-name": "login", "csi.storage.k8s.io/provisioner-secret-namespace": s.Namespace,
	})))
	if err := secrets.Delete(t.Context(), "login", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.DeleteClaim(t, "data")
	s.awaitOnlyPVs()
	s.wantVolumeCount(1)
	s.awaitPVEvent(data.pv.Name, corev1.EventTypeWarning, "login")
}
