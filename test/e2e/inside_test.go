package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// In these tests DeleteVolume would erase files that aren't only the volume's. Those whose names begin
// in lowercase are cases of TestGuardKeepsTheVolume.

var nested = memdriver.Habits{DirectoryParameter: "subDir", DirectoryAttributes: true, NestedDirectories: true}

const (
	// cephHandle is how the handles of ceph-csi begin. The mock appends the volume's name, which ends in a UUID.
	cephHandle = "0001-0009-rook-ceph-0000000000000001-"
	// beforeDeletingByHand ends the report of a volume that is kept.
	beforeDeletingByHand = "only when no PersistentVolume leads into it and nobody needs its files"
)

func testWholeExportIsKept(t *testing.T) {
	t.Parallel()
	s := withFiles(t, nested)
	s.startInPod()
	class := s.Class(t, subDirClass("/").Parameter("share", "/"))
	s.createAndFill("first", class)
	last := s.createAndFill("last", class)

	s.DeleteClaim(t, "first")
	s.awaitOnlyPVs(last)
	s.DeleteClaim(t, "last")
	s.awaitOnlyPVs()
	s.wantIntact(last)
	s.awaitPVEvent(last.pv.Name, corev1.EventTypeWarning, "is a whole export")
}

func testParentOfACorrectedClassIsKept(t *testing.T) {
	t.Parallel()
	s := withFiles(t, nested)
	s.startInPod()
	class := s.Class(t, subDirClass("k8s"))
	old := s.createAndFill("old", class)
	s.createClassAgain(class, subDirClass("k8s/${pv.metadata.name}"))
	data := s.createAndFill("new", class)

	s.DeleteClaim(t, "old")
	s.awaitOnlyPVs(data)
	s.awaitPVEvent(old.pv.Name, corev1.EventTypeWarning, "contains the volume of PersistentVolume "+data.pv.Name)

	s.DeleteClaim(t, "new")
	s.awaitOnlyPVs()
	expect(t, len(s.deletesOf(data.pv)) == 1, "the inner volume to be deleted as usual", s.deletesOf(data.pv))
	s.wantIntact(old)
}

func testVolumeOfASecondNamespaceIsKept(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{Dir: t.TempDir(), IDPrefix: cephHandle})
	s.startInPod()
	data := s.createAndFill("data", s.Class(t, fixture.Class("c")))
	static := s.openToSecondNamespace(data.pv)

	s.DeleteClaim(t, "data")
	s.awaitVerdict(data.pv.Name, mentioning(static))
	s.wantKept(data)
	s.awaitPVEvent(data.pv.Name, corev1.EventTypeWarning, beforeDeletingByHand)
}

// openToSecondNamespace creates a static PV with Retain for a CephFS subvolume, and returns its name.
func (s *environment) openToSecondNamespace(pv *corev1.PersistentVolume) string {
	s.t.Helper()
	static := fixture.PV(pv.Name + "-second").Driver(s.Driver.Name()).Class("static").
		Handle(pv.Spec.CSI.VolumeHandle + "-second").Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	static.Spec.CSI.VolumeAttributes = map[string]string{
		"staticVolume": "true",
		"rootPath":     "/volumes/csi/csi-vol-" + string(pv.Spec.ClaimRef.UID) + "/da98fb83-fff3-485a-a0a9-57c227cb67ec",
	}
	pvs := s.Client.CoreV1().PersistentVolumes()
	cluster.Create(s.t, pvs.Create, static)
	s.cleanUp(func(ctx context.Context) error {
		return sidecar.IgnoreNotFound(pvs.Delete(ctx, static.Name, metav1.DeleteOptions{}))
	})
	return static.Name
}

func TestPendingClaimOfAWholeExportErasesNothing(t *testing.T) {
	t.Parallel()
	s := withFiles(t, nested)
	s.startInPod()
	neighbor := s.createAndFill("neighbor", s.Class(t, subDirClass("${pv.metadata.name}").Parameter("share", "/")))

	endOutage := s.Driver.Add(memdriver.Fail("CreateVolume", codes.Unavailable, 0))
	class := s.Class(t, fixture.Class("whole").Parameters(subDirClass("/").Parameter("share", "/").Obj().Parameters))
	s.waitForCreate(volumeNameOf(s.Claim(t, fixture.Claim("pending").Class(class))))
	s.removeClaims("pending")
	endOutage()
	s.awaitOnlyPVs(neighbor)
}

func TestCommandsSayThatAVolumeWillBeKept(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	s := withDriver(t, memdriver.Config{Dir: t.TempDir(), IDPrefix: cephHandle})
	s.startLeader(controllerPod, "--delete-delay=24h")
	class := s.Class(t, fixture.Class("c"))
	data := s.createAndFill("data", class)
	static := s.openToSecondNamespace(data.pv)
	wantKeptIn := func(commands ...string) {
		t.Helper()
		for _, command := range commands {
			words := append(strings.Fields(command), "-n", s.Namespace)
			_, stdout, stderr := runCommand(t, sidecar.Options{Kubeconfig: s.Cluster.Kubeconfig()}, words[0], words[1:]...)
			t.Logf("$ %s\n%s%s", command, stdout, stderr)
			_, cause, _ := strings.Cut(strings.Join(strings.Fields(stdout+stderr), " "), "csi-provisioner will keep its files, because")
			expect(t, strings.Contains(cause, "PersistentVolume "+static), command+" to say that the volume is kept, and for which PV")
		}
	}

	wantKeptIn("explain data")
	s.release(data.pv)
	s.awaitPromise(data.pv.Name, 24*time.Hour)
	wantKeptIn("explain pv/"+data.pv.Name, "explain data", "status", "deleted", "deleted -o wide")

	s.killIdle()
	s.setDeleteDelay(class, "1s")
	wantKeptIn("explain pv/"+data.pv.Name, "status", "deleted")

	s.startLeader(controllerPod, "--delete-delay=24h")
	s.awaitPVEvent(data.pv.Name, corev1.EventTypeWarning, beforeDeletingByHand)
	s.wantKept(data)
}
