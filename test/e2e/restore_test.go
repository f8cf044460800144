package e2e

import (
	"context"
	"fmt"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// A claim is deleted by mistake, and etcd is restored before its volume is gone. The standby, whose caches show the
// volume as released, then gets the lease.
func TestRestoreOfEtcdUnderAStandby(t *testing.T) { //nolint:tparallel // one more control plane at a time is enough
	t.Parallel()
	cluster.Long(t, "the back-off of clients after a restart of the API server")
	for _, raised := range []bool{false, true} {
		t.Run(fmt.Sprint("raised revision ", raised), func(t *testing.T) { restoreUnderStandby(t, raised) })
	}
}

func restoreUnderStandby(t *testing.T, raised bool) {
	t.Helper()
	const gib = 1 << 30
	ctx, zone := t.Context(), map[string]string{zoneKey: "a"}
	c := cluster.StartForTest(t, cluster.Options{})
	w := sidecar.NewWorld(t, c, memdriver.Config{
		Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Capacity}, Topology: zone, CapacityBytes: 10 * gib,
	})
	s := &environment{World: w, t: t}
	start := func(pod string) *sidecar.Sidecar {
		o := w.Options(publishing...)
		o.Args = append(o.Args, "--capacity-ownerref-level=-1", "--capacity-for-immediate-binding", "--leader-election",
			"--leader-election-lease-duration=20m", "--leader-election-renew-deadline=15m", "--leader-election-retry-period=1s")
		o.Env = []string{"POD_NAME=" + pod, "NAMESPACE=" + w.Namespace}
		return sidecar.Start(t, o)
	}
	waitForCapacity := func(bytes int64) {
		await.Eventually(t, fmt.Sprint("the capacity is ", bytes), func(context.Context) (bool, error) {
			return s.waitForCapacityObjects(1)[0].Capacity.Value() == bytes, nil
		})
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	s.createNode(w.Namespace, zone)
	class := w.Class(t, fixture.Class("c"))
	leader := start("leader")
	w.Claim(t, fixture.Claim("data").Class(class))
	_, pv := w.Bound(t, "data")
	waitForCapacity(9 * gib)
	leader.Kill() // its lease lasts longer than the test
	check(c.BackUp(ctx))

	// The standby caches the capacity that will be right in the end. Unless it notices the restore, it never writes that.
	capacity := s.waitForCapacityObjects(1)[0]
	capacity.Capacity.Set(8 * gib)
	_, err := w.Client.StorageV1().CSIStorageCapacities(w.Namespace).Update(ctx, &capacity, metav1.UpdateOptions{})
	check(err)
	w.DeleteClaim(t, "data")
	await.Eventually(t, "the volume is released", func(ctx context.Context) (bool, error) {
		live, err := w.Client.CoreV1().PersistentVolumes().Get(ctx, pv.Name, metav1.GetOptions{})
		return err == nil && live.Status.Phase == corev1.VolumeReleased, err
	})
	standby := start("standby")
	standby.Says(t, "Standing by", await.Patience)

	check(c.Restore(ctx, raised))
	leases := w.Client.CoordinationV1().Leases(w.Namespace)
	check(cluster.Modify(ctx, leaseName(w), leases.Get, leases.Update, func(lease *coordinationv1.Lease) {
		lease.Spec.HolderIdentity = new("")
	}))
	if !raised {
		if code := standby.Exits(t, await.Patience); code != 1 {
			t.Errorf("exit code %d, want 1", code)
		}
		standby.Says(t, "ahead of the API server", await.Patience)
		start("standby")
	}

	w.Claim(t, fixture.Claim("new").Class(class))
	w.Bound(t, "new")
	w.Bound(t, "data")
	waitForCapacity(8 * gib)
	if calls := w.Driver.Calls("DeleteVolume"); len(calls) != 0 {
		t.Errorf("DeleteVolume calls %v", calls)
	}
}
