package e2e

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// waitForCreates waits until n calls of CreateVolume have ended.
func (s *environment) waitForCreates(n int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), await.Patience)
	defer cancel()
	must[[]memdriver.Call](s.t)(s.Driver.WaitEnded(ctx, "CreateVolume", n))
}

// onlyVolume waits until the claim is bound, and returns its volume. The driver must have no other.
func (s *environment) onlyVolume(claim string) memdriver.Volume {
	s.t.Helper()
	_, pv := s.Bound(s.t, claim)
	volumes := s.Driver.Volumes()
	if len(volumes) != 1 || volumes[0].ID != pv.Spec.CSI.VolumeHandle {
		s.t.Fatalf("volumes %v, want only %s", volumes, pv.Spec.CSI.VolumeHandle)
	}
	return volumes[0]
}

func TestCorrectedClassFreesItsClaim(t *testing.T) {
	t.Parallel()
	typo := map[string]string{"server": "wrong"}
	for name, tc := range map[string]struct {
		habits             memdriver.Habits
		timeout, wantError string
	}{
		"a message before the error": {memdriver.Habits{WrongParameters: typo, MessageBeforeError: true}, "1m", "InvalidArgument"},
		"Aborted by default":         {memdriver.Habits{WrongParameters: typo, AbortedByDefault: true}, "1m", "Aborted"},
		"each call times out":        {memdriver.Habits{UnreachableParameters: typo}, "1s", "raise --create-timeout"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{Habits: tc.habits})
			process := sidecar.Start(t, s.Options("--create-timeout="+tc.timeout))
			class := s.Class(t, fixture.Class("c").Parameters(typo))
			s.Claim(t, fixture.Claim("data").Class(class))
			if event := s.Event(t, "data", "ProvisioningFailed"); !strings.Contains(event, tc.wantError) {
				t.Errorf("event %q, want %q", event, tc.wantError)
			}
			process.Says(t, tc.wantError, await.Patience)

			if err := s.Client.StorageV1().StorageClasses().Delete(t.Context(), class, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
			s.Class(t, fixture.Class("c").Parameter("server", "right"))
			if got := s.onlyVolume("data").Parameters; got["server"] != "right" {
				t.Errorf("parameters %v, want those of the new class", got)
			}
		})
	}
}

func TestClaimMovesToAnotherNode(t *testing.T) {
	t.Parallel()
	zoneA, zoneB := map[string]string{zoneKey: "a"}, map[string]string{zoneKey: "b"}
	for name, tc := range map[string]struct {
		habits     memdriver.Habits
		deleteNode bool
	}{
		"the zone is sold out and the node is replaced": {habits: memdriver.Habits{SoldOut: zoneA}, deleteNode: true},
		"a timeout and then ResourceExhausted":          {habits: memdriver.Habits{Full: zoneA}},
		"the same with a message before the error":      {habits: memdriver.Habits{Full: zoneA, MessageBeforeError: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{Habits: tc.habits, Topology: zoneA})
			first, second := s.Namespace+"-a", s.Namespace+"-b"
			s.createNode(first, zoneA)
			s.createNode(second, zoneB)
			sidecar.Start(t, s.Options("--create-timeout=3s", "--strict-topology"))
			s.Claim(t, fixture.Claim("data").Class(s.Class(t, fixture.Class("c").WaitForFirstConsumer())).SelectedNode(first))
			s.waitForCreates(1)
			if tc.deleteNode {
				s.removeNode(first)
			}
			s.waitForAnnotation("data", wellknown.AnnSelectedNode, false)
			refused := slices.DeleteFunc(s.Driver.Calls(), func(c memdriver.Call) bool { return c.Code != codes.ResourceExhausted })
			if len(refused) > 1 {
				t.Errorf("calls %v, want that the first ResourceExhausted reschedules", refused)
			}

			claims := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace)
			if err := cluster.Modify(t.Context(), "data", claims.Get, claims.Update, func(claim *corev1.PersistentVolumeClaim) {
				claim.Annotations[wellknown.AnnSelectedNode] = second
			}); err != nil {
				t.Fatal(err)
			}
			if got := s.onlyVolume("data").Segment; got[zoneKey] != "b" {
				t.Errorf("the volume is in %v, want zone b", got)
			}
		})
	}
}

// removeNode deletes what createNode has created.
func (s *environment) removeNode(name string) {
	s.t.Helper()
	if err := errors.Join(
		s.Client.CoreV1().Nodes().Delete(s.t.Context(), name, metav1.DeleteOptions{}),
		s.Client.StorageV1().CSINodes().Delete(s.t.Context(), name, metav1.DeleteOptions{}),
	); err != nil {
		s.t.Fatal(err)
	}
}

// The driver of the old pod ends during a call, and its backend works on. An early replay would make a second volume.
func TestRolloutWithDriverThatLooksUpAndThenCreates(t *testing.T) {
	t.Parallel()
	const deadline = 5 * time.Second
	s := withDriver(t, memdriver.Config{Habits: memdriver.Habits{LookUpThenCreate: deadline}})
	s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Times: 1, Lag: time.Hour}) // however slow this test is
	old := startLeader(t, s.World, "old", "--create-timeout="+deadline.String())
	startCandidate(t, s.World, "new", "--create-timeout="+deadline.String()).Says(t, "Standing by", await.Patience)
	s.Claim(t, fixture.Claim("data").Class(s.Class(t, fixture.Class("c"))))
	await.Eventually(t, "the backend works", func(context.Context) (bool, error) { return len(s.Driver.Volumes()) > 0, nil })

	s.Driver.Stop()
	stopCleanly(t, old)
	s.Driver.ForgetCalls()
	if err := s.Driver.Start(); err != nil {
		t.Fatal(err)
	}
	s.onlyVolume("data")
	leases := s.Client.CoordinationV1().Leases(s.Namespace)
	takeover := must[*coordinationv1.Lease](t)(leases.Get(t.Context(), leaseName(s.World), metav1.GetOptions{})).Spec.AcquireTime
	if waited := s.Driver.Calls("CreateVolume")[0].Begin.Sub(takeover.Time); waited < deadline {
		t.Errorf("the call was repeated %s after the takeover, want at least %s", waited, deadline)
	}
}

func TestClaimsAreServedWhenLeasesAreRefused(t *testing.T) {
	t.Parallel()
	for name, refuse := range map[string]func(*environment) sidecar.Options{
		"the namespace is missing": (*environment).missingLeaseNamespace,
		"a quota allows none":      (*environment).zeroLeaseQuota,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withDriver(t, memdriver.Config{})
			sidecar.Start(t, refuse(s))
			s.Claim(t, fixture.Claim("data").Class(s.Class(t, fixture.Class("c"))))
			s.onlyVolume("data")
			s.DeleteClaim(t, "data")
			s.Empty(t)
		})
	}
}

// missingLeaseNamespace returns options with all rights, so that the answer is NotFound and not Forbidden.
func (s *environment) missingLeaseNamespace() sidecar.Options {
	o := s.Options("--leader-election-namespace=" + s.Namespace + "-missing")
	o.Kubeconfig = s.Cluster.Kubeconfig()
	return o
}

// zeroLeaseQuota forbids Leases in the namespace, and returns the usual options.
func (s *environment) zeroLeaseQuota() sidecar.Options {
	s.t.Helper()
	none := corev1.ResourceList{"count/leases.coordination.k8s.io": resource.MustParse("0")}
	meta := metav1.ObjectMeta{Name: "none"}
	quotas := s.Client.CoreV1().ResourceQuotas(s.Namespace)
	quota := cluster.Create(s.t, quotas.Create, &corev1.ResourceQuota{ObjectMeta: meta, Spec: corev1.ResourceQuotaSpec{Hard: none}})
	quota.Status = corev1.ResourceQuotaStatus{Hard: none, Used: none} // the control plane has no quota controller
	must[*corev1.ResourceQuota](s.t)(quotas.UpdateStatus(s.t.Context(), quota, metav1.UpdateOptions{}))
	await.Eventually(s.t, "the quota applies", func(ctx context.Context) (bool, error) {
		dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
		_, err := s.Client.CoordinationV1().Leases(s.Namespace).Create(ctx, &coordinationv1.Lease{ObjectMeta: meta}, dryRun)
		return apierrors.IsForbidden(err), nil
	})
	return s.Options()
}

func TestLeaderLeaseCannotBeCreated(t *testing.T) {
	t.Parallel()
	for wantLog, options := range map[string]func(*environment) sidecar.Options{
		"create the namespace": (*environment).missingLeaseNamespace,
		"exceeded quota":       (*environment).zeroLeaseQuota,
		"lower case": func(s *environment) sidecar.Options {
			s.Driver.Change(func(cfg *memdriver.Config) { cfg.Name = strings.ToUpper(cfg.Name) })
			return s.Options()
		},
	} {
		t.Run(wantLog, func(t *testing.T) {
			t.Parallel()
			o := options(withDriver(t, memdriver.Config{}))
			o.Args = append(o.Args, "--leader-election")
			process := sidecar.Start(t, o)
			process.Says(t, wantLog, await.Patience)
			wantStatus(t, process, "/readyz", http.StatusServiceUnavailable)
		})
	}
}

// A create and a delete are unfinished. The drain timeout is longer than the test waits.
func TestStopDoesNotWaitForDriverThatHasGone(t *testing.T) {
	t.Parallel()
	for _, leases := range []string{"--operation-leases=true", "--operation-leases=false"} {
		t.Run(leases, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			process := sidecar.Start(t, w.Options(leases, "--timeout=1h", "--shutdown-drain-timeout=1h"))
			class := w.Class(t, fixture.Class("c"))
			w.Claim(t, fixture.Claim("old").Class(class))
			w.Bound(t, "old")
			w.Driver.Add(memdriver.Hang("CreateVolume", 0), memdriver.Hang("DeleteVolume", 0))
			w.DeleteClaim(t, "old")
			w.Claim(t, fixture.Claim("new").Class(class))
			await.Eventually(t, "both calls have begun", func(context.Context) (bool, error) {
				return len(w.Driver.Calls("CreateVolume", "DeleteVolume")) >= 3, nil
			})
			w.Driver.Stop()
			stopCleanly(t, process)
		})
	}
}
