package e2e

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/replay"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// briefCalls shortens the time for which a recovered volume isn't deleted.
const briefCalls = "--timeout=1s"

// beginUnanswered creates claims whose volumes exist, but whose calls fail until answer is called.
func (s *environment) beginUnanswered(claims ...*fixture.ClaimBuilder) (answer func()) {
	s.t.Helper()
	await.Eventually(s.t, "the records are cleared", func(context.Context) (bool, error) { return s.countRecords() == 0, nil })
	volumes := len(s.Driver.Volumes()) + len(claims)
	answer = s.Driver.Add(memdriver.FailLate("CreateVolume", codes.Unavailable, 0))
	for _, claim := range claims {
		s.Claim(s.t, claim.Class(s.defaultClass()))
	}
	await.Eventually(s.t, "the volumes and their records exist", func(context.Context) (bool, error) {
		return len(s.Driver.Volumes()) == volumes && s.countRecords() == len(claims), nil
	})
	return answer
}

// rollBack kills the sidecar, and starts one that knows nothing of its records, like external-provisioner.
func (s *environment) rollBack() {
	s.t.Helper()
	s.sidecar.Kill()
	s.startInPod("--operation-leases=false", "--leader-election-namespace="+s.createNamespace())
}

// keepWithoutPV retains the volume, stops the sidecar, and removes the claim and the PersistentVolume.
func (s *environment) keepWithoutPV(data userData) {
	s.t.Helper()
	s.retainAndKill(data)
	s.release(data.pv)
	s.removeRetainedPV(data)
}

func (s *environment) retainAndKill(data userData) {
	s.t.Helper()
	s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) {
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	})
	s.awaitPV(data.pv.Name, "has lost the finalizer", func(pv *corev1.PersistentVolume) bool {
		return !slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
	})
	s.sidecar.Kill()
}

func (s *environment) removeRetainedPV(data userData) {
	s.t.Helper()
	if err := s.Client.CoreV1().PersistentVolumes().Delete(s.t.Context(), data.pv.Name, metav1.DeleteOptions{}); err != nil {
		s.t.Fatal(err)
	}
	await.Eventually(s.t, "the PersistentVolume is gone", func(ctx context.Context) (bool, error) {
		names, err := s.PVs(ctx)
		return !slices.Contains(names, data.pv.Name), err
	})
}

// backUpLeases returns a function that writes today's Leases over the existing ones, as a backup tool can.
func (s *environment) backUpLeases() (restore func()) {
	s.t.Helper()
	leases := s.Client.CoordinationV1().Leases(s.Namespace)
	backup := must[*coordinationv1.LeaseList](s.t)(leases.List(s.t.Context(), metav1.ListOptions{}))
	return func() {
		for _, lease := range backup.Items {
			lease.ResourceVersion = must[*coordinationv1.Lease](s.t)(leases.Get(s.t.Context(), lease.Name, metav1.GetOptions{})).ResourceVersion
			must[*coordinationv1.Lease](s.t)(leases.Update(s.t.Context(), &lease, metav1.UpdateOptions{}))
		}
	}
}

func TestOutdatedRecordKeepsARetainedVolume(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ isRollback, isClone bool }{
		"restored Leases":            {},
		"restored Leases of a clone": {isClone: true},
		"a rollback":                 {isRollback: true},
		"a rollback during a clone":  {isRollback: true, isClone: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{CopyAtEachCall: true})
			s.startInPod(briefCalls)
			source := s.createAndFill("source", s.defaultClass())
			claim := fixture.Claim("data")
			if tc.isClone {
				claim.FromClaim("source")
			}
			answer := s.beginUnanswered(claim)
			restore := s.backUpLeases()
			if tc.isRollback {
				s.rollBack()
			}
			answer()
			data := s.fill("data", 1)
			s.keepWithoutPV(data)
			if !tc.isRollback {
				restore()
			}

			s.startInPod(briefCalls)
			s.awaitOnlyPVs(source)
			s.wantIntact(data)
		})
	}
}

// The PVC stops needing the volume, so its PV is released at once. An administrator rescues that volume.
func TestRestoredLeaseKeepsAVolumeThatWasNeverBound(t *testing.T) {
	t.Parallel()
	for name, backUpAndOrphan := range map[string]func(*environment) (restore func()){
		"the PVC has another volume": func(s *environment) func() {
			restore := s.backUpLeases()
			claims := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace)
			bind := func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeName = s.Namespace + "-other" }
			if err := cluster.Modify(s.t.Context(), "data", claims.Get, claims.Update, bind); err != nil {
				s.t.Fatal(err)
			}
			return restore
		},
		"the record is orphaned": func(s *environment) func() {
			s.removeClaims("data")
			await.Until(s.t, "the record is orphaned", func() bool { return s.leasesContain("orphanedSince") })
			return s.backUpLeases()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			s.startInPod(briefCalls, "--delete-delay=1h")
			answer := s.beginUnanswered(fixture.Claim("data"))
			restore := backUpAndOrphan(s)
			answer()

			var names []string
			await.Eventually(t, "the PersistentVolume is saved", func(ctx context.Context) (_ bool, err error) {
				names, err = s.PVs(ctx)
				return len(names) > 0, err
			})
			data := userData{pv: s.awaitPV(names[0], "is released", isReleased), files: 1}
			if err := s.Driver.WriteFile(data.pv.Spec.CSI.VolumeHandle, "file-0", data.pv.Name); err != nil {
				t.Fatal(err)
			}
			s.retainAndKill(data)
			s.removeRetainedPV(data)
			restore()

			s.startInPod(briefCalls)
			s.awaitOnlyPVs()
			s.wantIntact(data)
		})
	}
}

func (s *environment) leasesContain(text string) bool {
	s.t.Helper()
	leases := must[*coordinationv1.LeaseList](s.t)(s.Client.CoordinationV1().Leases(s.Namespace).List(s.t.Context(), metav1.ListOptions{}))
	return slices.ContainsFunc(leases.Items, func(lease coordinationv1.Lease) bool {
		return strings.Contains(fmt.Sprint(lease.Annotations), text)
	})
}

// historyTrouble answers or delays the requests of the question about an outdated record.
type historyTrouble struct {
	// firstListTakes delays the first list of each PersistentVolume.
	firstListTakes time.Duration
	// watch gets only the first watch of each PersistentVolume.
	watch           func(http.ResponseWriter) (answered bool)
	isSearchRefused bool
}

func (h historyTrouble) intercept() func(http.ResponseWriter, *http.Request) bool {
	var seen sync.Map
	return func(w http.ResponseWriter, r *http.Request) bool {
		query := r.URL.Query()
		if query.Get("resourceVersionMatch") == string(metav1.ResourceVersionMatchExact) {
			return h.isSearchRefused && failWith(http.StatusForbidden)(w)
		}
		if path.Base(r.URL.Path) != "persistentvolumes" || !strings.HasPrefix(query.Get("fieldSelector"), "metadata.name=pvc-") {
			return false
		}

		if _, isRepeat := seen.LoadOrStore(query.Get("fieldSelector")+query.Get("watch"), true); isRepeat {
			return false
		}
		if query.Has("watch") {
			return h.watch(w)
		}
		time.Sleep(h.firstListTakes)
		return false
	}
}

func failWith(code int) func(http.ResponseWriter) bool {
	return func(w http.ResponseWriter) bool {
		http.Error(w, http.StatusText(code), code)
		return true
	}
}

// Two records have no PV and no PVC. One volume has never had a PV, and the other was served and retained.
func TestOutdatedRecordBesideATroubledAPIServer(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits for the timeouts of watches")
	beginsLate := func(http.ResponseWriter) bool { time.Sleep(12 * time.Second); return false }
	neverBegins := func(w http.ResponseWriter) bool {
		time.Sleep(replay.BookmarkTimeout)
		w.Header().Set("Content-Type", "application/json")
		return true
	}
	lags := func(w http.ResponseWriter) bool {
		w.Header().Set("Content-Type", "application/json")
		_ = http.NewResponseController(w).Flush()
		time.Sleep(replay.BookmarkTimeout)
		return true
	}
	for name, tc := range map[string]struct {
		trouble     historyTrouble
		wantVolumes int
	}{
		"watches begin late":           {historyTrouble{watch: beginsLate}, 1},
		"a watch fails":                {historyTrouble{watch: failWith(http.StatusInternalServerError), isSearchRefused: true}, 1},
		"a watch is forbidden":         {historyTrouble{watch: failWith(http.StatusForbidden)}, 1},
		"a watch lags":                 {historyTrouble{watch: lags}, 1},
		"a watch never begins":         {historyTrouble{watch: neverBegins}, 1},
		"only a slow list shows a lag": {historyTrouble{watch: lags, firstListTakes: replay.SlowList, isSearchRefused: true}, 1},
		"nobody can tell":              {historyTrouble{watch: failWith(http.StatusForbidden), isSearchRefused: true}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			s.startInPod(briefCalls)
			answer := s.beginUnanswered(fixture.Claim("data"), fixture.Claim("orphan"))
			s.sidecar.Kill()
			s.removeClaims("orphan")
			answer()
			s.rollBack()
			data := s.fill("data", 1)
			s.keepWithoutPV(data)

			o := s.inOnePod(briefCalls)
			o.Kubeconfig = interceptAPI(t, o.Kubeconfig, tc.trouble.intercept())
			s.startWith(o)
			await.Until(t, "the operations have ended", func() bool { return s.countRecords() == 0 })
			s.passBy()

			s.wantIntact(data)
			await.Until(t, fmt.Sprint("the driver has ", tc.wantVolumes, " volumes"), func() bool { return len(s.Driver.Volumes()) == tc.wantVolumes })
		})
	}
}

// The sidecar crashes during several calls, their claims are deleted, and the API server loses its history.
// One of the volumes was served and retained in the meantime.
func TestRestartOfTheAPIServerDuringACrash(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it restarts a control plane")
	crash := func(t *testing.T) (s *environment, retained userData) {
		t.Helper()
		c := cluster.StartForTest(t, cluster.Options{})
		s = &environment{World: sidecar.NewWorld(t, c, memdriver.Config{Dir: t.TempDir()}), t: t}
		s.startInPod(briefCalls)
		answer := s.beginUnanswered(fixture.Claim("a"), fixture.Claim("b"), fixture.Claim("c"), fixture.Claim("data"))
		s.sidecar.Kill()
		s.removeClaims("a", "b", "c")
		answer()
		s.rollBack()
		retained = s.fill("data", 1)
		s.keepWithoutPV(retained)
		return s, retained
	}

	t.Run("etcd has the history", func(t *testing.T) {
		t.Parallel()
		s, retained := crash(t)
		s.Cluster.StopAPIServer()
		if err := s.Cluster.StartAPIServer(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.startInPod(briefCalls)
		s.awaitOnlyPVs()
		s.wantIntact(retained)
		expect(t, len(s.Driver.Volumes()) == 1, "only the retained volume", s.Driver.Volumes())
	})

	t.Run("etcd is compacted", func(t *testing.T) {
		t.Parallel()
		s, retained := crash(t)
		if err := s.Cluster.BackUp(t.Context()); err != nil { // This restarts the control plane, and compacts.
			t.Fatal(err)
		}
		s.startInPod(briefCalls)
		await.Eventually(t, "each volume is reported", func(context.Context) (bool, error) {
			return s.countRecords() == 0 && len(reportsOf(s.sidecar, "")) == 4, nil
		})
		expect(t, len(reportsOf(s.sidecar, "history no longer shows")) == 4, "the lost history as the cause", reportsOf(s.sidecar, ""))
		s.passBy()
		s.wantIntact(retained)
		expect(t, len(s.Driver.Volumes()) == 4, "all volumes", s.Driver.Volumes())
	})
}

// startBinary is startInPod for an earlier release, or for this build if binary is empty.
func (s *environment) startBinary(binary string) {
	s.t.Helper()
	o := s.inOnePod(briefCalls)
	o.Binary = binary
	s.sidecar = sidecar.Start(s.t, o)
}

// awaitLostHistory waits until the only operation without a PV has ended with a report, and returns the
// PersistentVolume that retains its volume.
func (s *environment) awaitLostHistory(others ...string) *corev1.PersistentVolume {
	s.t.Helper()
	await.Until(s.t, "the operations have ended", func() bool { return s.countRecords() == 0 })
	await.Until(s.t, "the volume is reported", func() bool { return len(reportsOf(s.sidecar, "history no longer shows")) == 1 })

	names := slices.DeleteFunc(must[[]string](s.t)(s.PVs(s.t.Context())), func(name string) bool { return slices.Contains(others, name) })
	if len(names) != 1 {
		s.t.Fatalf("the new PersistentVolumes are %v, want one", names)
	}
	return s.awaitPV(names[0], "is released and retained", func(pv *corev1.PersistentVolume) bool {
		return isReleased(pv) && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	})
}

// Each build finishes the operations of the other one, for a waiting claim and for a deleted one.
func TestUpgradeAndDowngradeOpenRecords(t *testing.T) {
	t.Parallel()
	last := earlierRelease(t, lastRelease)
	change := func(t *testing.T, from, to string) (*environment, userData) {
		t.Helper()
		s := withFiles(t, memdriver.Habits{})
		s.startBinary(from)
		answer := s.beginUnanswered(fixture.Claim("data"), fixture.Claim("deleted"))
		s.sidecar.Kill()
		s.removeClaims("deleted")
		answer()

		s.startBinary(to)
		return s, s.fill("data", 1)
	}

	for name, binaries := range map[string][2]string{"upgrade": {last, ""}, "downgrade": {"", last}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, data := change(t, binaries[0], binaries[1])
			s.awaitOnlyPVs(data)
			expect(t, len(s.Driver.Volumes()) == 1, "one volume", s.Driver.Volumes())
		})
	}
	t.Run("upgrade from records without versions", func(t *testing.T) {
		t.Parallel()
		s, data := change(t, earlierRelease(t, beforeVersions), "")
		retained := s.awaitLostHistory(data.pv.Name)
		s.awaitOnlyPVs(data, userData{pv: retained})
		expect(t, len(s.Driver.Volumes()) == 2, "both volumes", s.Driver.Volumes())
	})
}

func TestUpgradeKeepsARetainedVolumeIfOldLeasesAreRestored(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, beforeVersions)
	s := withFiles(t, memdriver.Habits{})
	s.startBinary(earlier)
	answer := s.beginUnanswered(fixture.Claim("data"))
	restore := s.backUpLeases()
	answer()
	data := s.fill("data", 1)
	s.keepWithoutPV(data)
	restore()

	s.startInPod(briefCalls)
	await.Until(t, "the operation has ended", func() bool { return s.countRecords() == 0 })
	s.passBy()
	s.wantIntact(data)
	s.awaitLostHistory()
}
