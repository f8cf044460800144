package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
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
	s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) {
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	})
	s.awaitPV(data.pv.Name, "has lost the finalizer", func(pv *corev1.PersistentVolume) bool {
		return !slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
	})
	s.sidecar.Kill()
	s.release(data.pv)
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

// Each build finishes the operations of the other one, for a waiting claim and for a deleted one.
func TestUpgradeAndDowngradeOpenRecords(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, lastRelease)
	for name, binaries := range map[string][2]string{"upgrade": {earlier, ""}, "downgrade": {"", earlier}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			start := func(binary string) {
				o := s.inOnePod(briefCalls)
				o.Binary = binary
				s.sidecar = sidecar.Start(t, o)
			}
			start(binaries[0])
			answer := s.beginUnanswered(fixture.Claim("data"), fixture.Claim("deleted"))
			s.sidecar.Kill()
			s.removeClaims("deleted")
			answer()
			leases := must[*coordinationv1.LeaseList](t)(s.Client.CoordinationV1().Leases(s.Namespace).List(t.Context(), metav1.ListOptions{}))
			hasVersions := strings.Contains(fmt.Sprint(leases.Items[0].Annotations), `"versions":{"pvs"`)
			expect(t, hasVersions == (name == "downgrade"), "versions only in the records of this build", leases.Items[0].Annotations)

			start(binaries[1])
			s.awaitOnlyPVs(s.fill("data", 1))
			expect(t, len(s.Driver.Volumes()) == 1, "one volume", s.Driver.Volumes())
		})
	}
}
