package e2e

import (
	"context"
	"errors"
	"io/fs"
	"testing"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// In these tests, a class names storage that can be older than its PVCs.

// shortSettling shortens the time for which a restart delays deletions.
const shortSettling = "--timeout=2s"

var (
	existingPath = map[string]string{"path": "/existing"}
	pathIsHandle = memdriver.Habits{
		DirectoryParameter:  "path",
		DirectoryAttributes: true,
		HandleIsDirectory:   true,
	}
)

// bindHandWritten binds a claim to a PersistentVolume with Retain, whose handle is unlike the driver's.
func (s *environment) bindHandWritten(attributes map[string]string) userData {
	s.t.Helper()
	pv := fixture.PV("static-" + s.Namespace).Driver(s.Driver.Name()).Class(s.Namespace).Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	pv.Spec.CSI.VolumeAttributes = attributes
	cluster.Create(s.t, s.Client.CoreV1().PersistentVolumes().Create, pv)
	s.Claim(s.t, fixture.Claim("static").Class(s.Namespace).Volume(pv.Name))
	s.Bound(s.t, "static")
	return userData{pv: pv}
}

// requestDuringOutage creates the claim "data", whose calls fail until repair is called.
func (s *environment) requestDuringOutage(class string) (repair func()) {
	s.t.Helper()
	repair = s.Driver.Add(memdriver.Fail("CreateVolume", codes.Unavailable, 0))
	s.Claim(s.t, fixture.Claim("data").Class(class))
	s.Event(s.t, "data", "ProvisioningFailed")
	return repair
}

// leaveFilesOf writes a file to the directory that the claim gets with these parameters, and leaves
// neither the claim nor a PersistentVolume.
func (s *environment) leaveFilesOf(claim string, parameters map[string]string) userData {
	s.t.Helper()
	class := s.Class(s.t, fixture.Class("earlier").Parameters(parameters).Policy(corev1.PersistentVolumeReclaimRetain))
	data := s.createAndFill(claim, class)
	s.removeClaims(claim)
	s.deletePV(data.pv.Name)
	s.awaitOnlyPVs()
	return data
}

// awaitClaimsSeen waits for the event of a new claim, which shows that the sidecar has seen all
// earlier changes of claims.
func (s *environment) awaitClaimsSeen() {
	s.t.Helper()
	s.Claim(s.t, fixture.Claim("later").Class(s.Class(s.t, fixture.Class("later"))).Selector("un", "supported"))
	s.Event(s.t, "later", "ProvisioningFailed")
}

func TestCleanupKeepsFilesThatWereThereBefore(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ restarts, handWritten bool }{
		"a hand-written PV and a restart": {restarts: true, handWritten: true},
		"a hand-written PV":               {handWritten: true},
		"no PV and a restart":             {restarts: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, pathIsHandle)
			s.startInPod(shortSettling)
			older := s.leaveFilesOf("earlier", existingPath)

			repair := s.requestDuringOutage(s.Class(t, fixture.Class("c").Parameters(existingPath)))
			s.removeClaims("data")
			var remaining []userData
			if tc.handWritten {
				remaining = append(remaining, s.bindHandWritten(existingPath))
			}
			if tc.restarts {
				s.sidecar.Kill()
				s.startInPod(shortSettling)
			} else {
				s.awaitClaimsSeen()
			}
			repair()

			s.awaitOnlyPVs(remaining...)
			s.wantIntact(older)
			await.Eventually(t, "a report has the handle", func(context.Context) (bool, error) {
				return len(reportsOf(s.sidecar, "/existing")) > 0, nil
			})
		})
	}
}

func TestCleanupStillDeletesAnOrphanBelowAPath(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{ParentParameter: "path", DirectoryAttributes: true})
	s.startInPod(shortSettling)
	repair := s.requestDuringOutage(s.Class(t, fixture.Class("c").Parameters(existingPath)))
	s.removeClaims("data")
	static := s.bindHandWritten(existingPath)

	s.sidecar.Kill()
	repair()
	s.startInPod(shortSettling)
	s.awaitOnlyPVs(static)

	s.wantVolumeCount(0)
	if len(s.Driver.Calls("DeleteVolume")) == 0 {
		t.Error("the request was not repeated")
	}
}

func TestUsedPathIsDeletedWithItsClaim(t *testing.T) {
	t.Parallel()
	s := withFiles(t, pathIsHandle)
	s.startInPod(shortSettling)
	repair := s.requestDuringOutage(s.Class(t, fixture.Class("c").Parameters(existingPath)))
	repair()
	s.fill("data", 1)

	s.DeleteClaim(t, "data")
	s.Empty(t)
	if _, err := s.Driver.Files("/existing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("reading the directory returns %v, want it to be gone", err)
	}
}

func TestEndOfADelayLeavesWhatAHandWrittenPVUses(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		habits     memdriver.Habits
		parameters map[string]string
	}{
		"a path": {pathIsHandle, existingPath},
		"a named volume": {
			memdriver.Habits{DirectoryParameter: "volName", DirectoryAttributes: true},
			map[string]string{"volName": "existing", "masterAddr": "master.example.com:17010"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, tc.habits)
			s.startInPod("--delete-delay=24h")
			class := s.Class(t, fixture.Class("c").Parameters(tc.parameters))
			data := s.createAndFill("data", class)
			s.DeleteClaim(t, "data")
			s.awaitPVEvent(data.pv.Name, corev1.EventTypeNormal, "Delete delay")

			static := s.bindHandWritten(tc.parameters)
			s.passBy()
			s.setDeleteDelay(class, "1s")
			s.awaitOnlyPVs(static)
			s.wantIntact(data)
		})
	}
}
