package e2e

import (
	"context"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// After a stop the next leader takes over immediately, because it watches the lease: expiry and retry period are longer than the
// test here. After a kill it waits until the lease expires.
func TestNextLeaderProvisions(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		end  func(*sidecar.Sidecar)
		args []string
	}{
		"after a stop": {end: (*sidecar.Sidecar).Terminate, args: []string{
			"--leader-election-lease-duration=20m", "--leader-election-renew-deadline=15m", "--leader-election-retry-period=10m",
		}},
		"after a kill": {end: (*sidecar.Sidecar).Kill, args: []string{
			"--leader-election-lease-duration=6s", "--leader-election-renew-deadline=4s",
		}},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			class := w.Class(t, fixture.Class("c"))
			first := startLeader(t, w, "first", tc.args...)
			startCandidate(t, w, "second", tc.args...).Says(t, "Standing by", await.Patience)
			w.Claim(t, fixture.Claim("before").Class(class))
			w.Bound(t, "before")

			tc.end(first)
			w.Claim(t, fixture.Claim("after").Class(class))
			w.Bound(t, "after")
			waitForHolder(t, w, "second")
			if calls := w.Driver.Calls("CreateVolume"); len(calls) != 2 {
				t.Errorf("calls %v, want one a claim", calls)
			}
		})
	}
}

func TestStandbyStopsAndKeepsTheLease(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	startLeader(t, w, "first")
	standby := startCandidate(t, w, "second")
	standby.MustBeReady(t)
	stopCleanly(t, standby)
	waitForHolder(t, w, "first")
}

// startCandidate starts a sidecar with leader election, a retry period of 1 s and a renew deadline of 1 min. args can override these.
func startCandidate(t *testing.T, w *sidecar.World, pod string, args ...string) *sidecar.Sidecar {
	t.Helper()
	o := w.Options(append([]string{
		"--leader-election", "--leader-election-lease-duration=2m",
		"--leader-election-renew-deadline=1m", "--leader-election-retry-period=1s",
	}, args...)...)
	o.Env = append(o.Env, "POD_NAME="+pod)
	return sidecar.Start(t, o)
}

// startLeader starts a candidate and waits until it leads. The API server has the lease before the process knows that it holds it.
func startLeader(t *testing.T, w *sidecar.World, pod string, args ...string) *sidecar.Sidecar {
	t.Helper()
	leader := startCandidate(t, w, pod, args...)
	leader.Says(t, "Successfully acquired lease", await.Patience)
	return leader
}

// waitForHolder waits until a process of the pod holds the leader lease, or until the lease is free if pod is "". It returns the
// identity of the holder.
func waitForHolder(t *testing.T, w *sidecar.World, pod string) string {
	t.Helper()
	var holder string
	await.Eventually(t, pod+" leads", func(ctx context.Context) (bool, error) {
		lease, err := w.Client.CoordinationV1().Leases(w.Namespace).Get(ctx, leaseName(w), metav1.GetOptions{})
		if err != nil || lease.Spec.HolderIdentity == nil {
			return false, sidecar.IgnoreNotFound(err)
		}
		holder = *lease.Spec.HolderIdentity
		return podOf(lease) == pod, nil
	})
	return holder
}

// podOf returns the pod that holds the lease; "" if it is free.
func podOf(lease *coordinationv1.Lease) string {
	pod, _, _ := strings.Cut(*lease.Spec.HolderIdentity, "_")
	return pod
}
