package e2e

import (
	"net/http"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	leaderelection "github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// setReleaseTime makes a released PersistentVolume look as if it had been released at that time, and returns it.
func setReleaseTime(tb testing.TB, client kubernetes.Interface, name string, at time.Time) (pv *corev1.PersistentVolume) {
	tb.Helper()
	pvs := client.CoreV1().PersistentVolumes()
	if err := cluster.Modify(tb.Context(), name, pvs.Get, pvs.UpdateStatus, func(live *corev1.PersistentVolume) {
		live.Status.LastPhaseTransitionTime = &metav1.Time{Time: at}
		pv = live
	}); err != nil {
		tb.Fatal(err)
	}
	return pv
}

// withClockAhead returns a volume of the deleted PVC "data" that waits for a delay of 72 hours. To make the sidecar's
// clock appear 96 hours ahead, it backdates the release and the Date headers.
func withClockAhead(t *testing.T, class *fixture.ClassBuilder) (*environment, *corev1.PersistentVolume) {
	t.Helper()
	serverNow := func() time.Time { return time.Now().UTC().Add(-96 * time.Hour) }
	s := &environment{World: newWorld(t), t: t}
	first := sidecar.Start(t, s.Options("--delete-delay=72h"))
	pv := s.releaseNew("data", s.Class(t, class))
	stopCleanly(t, first)
	pv = setReleaseTime(t, s.Client, pv.Name, serverNow())
	s.Kubeconfig = apiproxy.Start(t, s.Kubeconfig, apiproxy.Hooks{Response: func(r *http.Response) error {
		r.Header.Set("Date", serverNow().Format(http.TimeFormat))
		return nil
	}})
	s.sidecar = sidecar.Start(t, s.Options("--delete-delay=72h"))
	end := pv.Status.LastPhaseTransitionTime.Add(72 * time.Hour)
	s.awaitPVEvent(pv.Name, corev1.EventTypeNormal, "kept until "+end.Format(time.RFC3339))
	return s, pv
}

func TestClockThatIsAheadDoesNotEndTheDelay(t *testing.T) {
	t.Parallel()
	s, pv := withClockAhead(t, fixture.Class("c"))
	s.Claim(t, fixture.Claim("data").Class(pv.Spec.StorageClassName))
	s.Event(t, "data", "EarlierVolumeKept")
	if calls := s.Driver.Calls("DeleteVolume"); len(calls) > 0 {
		t.Errorf("the volume was deleted during its delay: %v", calls)
	}
}

// The creation time of the new PVC is not backdated, so by the API server's own timestamps it comes after the delay.
func TestClockThatIsAheadDoesNotExtendRebinding(t *testing.T) {
	t.Parallel()
	s, earlier := withClockAhead(t, fixture.Class("c").Annotation(wellknown.AnnRebind, "true"))
	s.Claim(t, fixture.Claim("data").Class(earlier.Spec.StorageClassName))
	if _, pv := s.Bound(t, "data"); pv.Name == earlier.Name {
		t.Error("a PVC that was created after the delay got the earlier volume")
	}
}

// To make the workstation's clock appear ten minutes ahead, the test backdates the leader Lease and the Date headers.
func TestCommandsUseTheClockOfTheAPIServer(t *testing.T) {
	t.Parallel()
	serverNow := func() time.Time { return time.Now().UTC().Add(-10 * time.Minute) }
	s := &environment{World: newWorld(t), t: t}
	s.Claim(t, fixture.Claim("data").Class(s.Class(t, fixture.Class("c"))))
	s.Event(t, "data", "ExternalProvisioning")
	lease := &coordinationv1.Lease{Name: leaderelection.LeaseName(s.Driver.Name())}
	lease.Spec = coordinationv1.LeaseSpec{HolderIdentity: new("leader"), LeaseDurationSeconds: new(int32(300)), RenewTime: &metav1.MicroTime{Time: serverNow()}}
	cluster.Create(t, s.Client.CoordinationV1().Leases(s.Namespace).Create, lease)
	behind := apiproxy.Start(t, s.Cluster.Kubeconfig(), apiproxy.Hooks{Response: func(r *http.Response) error {
		r.Header.Set("Date", serverNow().Format(http.TimeFormat))
		return nil
	}})
	for kubeconfig, hasExpired := range map[string]bool{behind: false, s.Cluster.Kubeconfig(): true} {
		for command, argument := range map[string]string{"status": "--driver=" + s.Driver.Name(), "explain": "data"} {
			_, stdout, stderr := runCommand(t, sidecar.Options{Kubeconfig: kubeconfig}, command, "-n", s.Namespace, "-o", "json", argument)
			if strings.Contains(stdout, "nobody has renewed the leader lease") != hasExpired {
				t.Errorf("the Lease has expired by the API server's clock: %t, but %s says:\n%s%s", hasExpired, command, stdout, stderr)
			}
		}
	}
}
