package e2e

import (
	"context"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// These tests change between this build and the real binary of an earlier release. Their names begin with TestUpgrade
// or TestDowngrade, by which `make test-upgrade` finds them.

// These are the commits of earlier releases. Each one costs a build, so use an older one than
// lastRelease only for behavior that no golden file can show.
const (
	lastRelease = "b18d224d"
	// beforeRebind doesn't record directories on PVs, and keeps volumes that only seem to share one.
	beforeRebind = "03a1775"
	// beforeDays takes a delay such as 7d for invalid. It does not tell an opt-out that it has copied from a user's own.
	beforeDays = "e74288f"
	// beforeVersions records no resource versions, so nobody can tell whether its records are outdated.
	beforeVersions = "0d68a3a2"
)

// buildingRelease keeps parallel tests from building the same release.
var buildingRelease sync.Mutex

// earlierRelease returns the path of the sidecar of that commit. It skips the test only if the history lacks the commit.
func earlierRelease(tb testing.TB, commit string) string {
	tb.Helper()
	cluster.Integration(tb)
	cluster.Long(tb, "it builds an earlier release")
	root, err := cluster.RepoRoot()
	if err != nil {
		tb.Fatal(err)
	}
	buildingRelease.Lock()
	defer buildingRelease.Unlock()
	build := exec.CommandContext(tb.Context(), filepath.Join(root, "hack", "baseline.sh"), commit)
	out, err := build.CombinedOutput()
	const notInHistory = 77
	if build.ProcessState.ExitCode() == notInHistory {
		tb.Skipf("NOT TESTED: %s", out)
	}
	if err != nil {
		tb.Fatalf("build commit %s: %v\n%s", commit, err, out)
	}
	tb.Logf("The earlier release is commit %s.", commit)
	return filepath.Join(root, "bin", "baselines", commit)
}

// withLastReleaseAnd runs a test with the binary of the last release, and with that of an older one.
func withLastReleaseAnd(t *testing.T, older string, test func(t *testing.T, earlier string)) {
	t.Helper()
	for _, commit := range []string{lastRelease, older} {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			test(t, earlierRelease(t, commit))
		})
	}
}

// startEarlierRelease is startInPod for the binary of an earlier release. stop ends it gracefully when it has no records.
func (s *environment) startEarlierRelease(binary string, args ...string) (stop func()) {
	s.t.Helper()
	o := s.inOnePod(append(args, "--extra-create-metadata")...)
	process := must[*cluster.Process](s.t)(cluster.StartProcess(cluster.Command{
		Name: "earlier", Path: binary, Env: o.Env, LogFile: filepath.Join(s.t.TempDir(), "earlier.log"),
		Args: append(o.Args, "--csi-address="+o.Socket, "--kubeconfig="+o.Kubeconfig),
	}))
	s.t.Cleanup(func() { process.Stop(0) })
	return func() {
		await.Eventually(s.t, "the records are cleared", func(context.Context) (bool, error) { return s.countRecords() == 0, nil })
		process.Stop(time.Minute)
	}
}

// A volume waits under the earlier release, while the next claim of its name writes to its own.
func TestUpgradeKeepsVolumesThatWait(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, beforeRebind)
	azure := memdriver.Habits{DirectoryParameter: "shareName", DirectoryAttributes: true, HandleNamesAccount: true}
	shareClass := func() *fixture.ClassBuilder {
		return fixture.Class("c").Parameters(map[string]string{"storageAccount": "files", "shareName": "${pvc.metadata.name}"})
	}
	for name, tc := range map[string]struct {
		habits memdriver.Habits
		class  *fixture.ClassBuilder
		// endsBefore ends the delay before the upgrade. doubtful means that the old volume waits for the new one after it.
		endsBefore, doubtful bool
	}{
		"an ordinary volume":      {class: fixture.Class("c")},
		"a directory":             {habits: inAttributes, class: subDirClass(directoryOfClaim)},
		"a share":                 {habits: azure, class: shareClass()},
		"a share after its delay": {habits: azure, class: shareClass(), endsBefore: true},
		"an access point":         {habits: inClassOnly, class: accessPointClass(), doubtful: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, tc.habits)
			stop := s.startEarlierRelease(earlier, "--delete-delay=24h")
			class := s.Class(t, tc.class)
			old := s.releaseNew("data", class)
			s.awaitPromise(old.Name, 24*time.Hour)
			data := s.createAndFill("data", class)
			if tc.endsBefore {
				s.setDeleteDelay(class, "1s")
				s.awaitPVEvent(old.Name, corev1.EventTypeWarning, data.pv.Name)
			}
			stop()
			s.wantStillWaiting(old)

			s.startInPod("--delete-delay=1h")
			if !tc.endsBefore {
				s.passBy()
				s.wantStillWaiting(old)
				if tc.doubtful {
					s.awaitPV(data.pv.Name, "has its directory", func(pv *corev1.PersistentVolume) bool { return pv.Annotations[annDirectory] != "" })
				}
				s.setDeleteDelay(class, "1s")
			}
			if tc.doubtful {
				s.awaitPVEvent(old.Name, corev1.EventTypeWarning, data.pv.Name)
				s.awaitOnlyPVs(data, userData{pv: old})
			} else {
				s.awaitOnlyPVs(data)
			}
			s.DeleteClaim(t, "data")
			s.Empty(t)
		})
	}
}

func TestDowngradeKeepsAReboundVolume(t *testing.T) {
	t.Parallel()
	withLastReleaseAnd(t, beforeRebind, downgradeKeepsAReboundVolume)
}

func downgradeKeepsAReboundVolume(t *testing.T, earlier string) {
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	s.Claim(t, fixture.Claim("data").Class(class))
	s.wantRebound(data)
	marked := s.createAndFill("marked", class)
	s.awaitNoShield(data.pv.Name)
	s.releaseShielded(marked)
	s.Driver.Add(memdriver.Rule{Method: "DeleteVolume", Code: codes.Internal, Message: "broken"})
	s.setDeleteDelay(class, "0")
	s.awaitPV(marked.pv.Name, "is marked", rebind.DeletionBegun)
	s.killIdle()
	s.Driver.ClearRules()

	s.startEarlierRelease(earlier)
	s.awaitOnlyPVs(data)
	s.wantRebound(data)
	s.DeleteClaim(t, "data")
	s.Empty(t)
}
