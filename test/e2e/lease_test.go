package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// When another process takes the lease, the leader waits for the call in flight and saves its PersistentVolume. Then it exits with 1
// and logs the new holder.
func TestLostLeaseEndsTheProcess(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	class := w.Class(t, fixture.Class("c"))
	rule, release := memdriver.Block("CreateVolume")
	w.Driver.Add(rule)
	leader := startLeader(t, w, "first", "--timeout=1m")
	w.Claim(t, fixture.Claim("data").Class(class))
	if _, err := w.Driver.WaitStarted(t.Context(), "CreateVolume", 1); err != nil {
		t.Fatal(err)
	}
	takeLease(t, w, leaseName(w))
	leader.Says(t, "No new work, waiting for calls in flight", shortTimeout)
	release()
	if code := leader.Exits(t, shortTimeout); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	if log := leader.Log(); !strings.Contains(log, "the leader lease is lost") || !strings.Contains(log, "other-holder") {
		t.Error("the log has no message about the lost lease and its holder")
	}
	pvs, err := w.PVs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if volumes := w.Driver.Volumes(); len(pvs) != 1 || len(volumes) != 1 || volumes[0].Name != pvs[0] {
		t.Errorf("PVs %v and volumes %v, want one of each of one name", pvs, volumes)
	}
	waitForHolder(t, w, "other-holder")
}

// A leader exits after its lease duration without its driver, and after 30 s at the latest, so that a replica with a running
// driver can lead. Before that, pending claims get an event.
func TestLeaderWithoutDriver(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the 30 seconds that a leader waits for its driver")
	for name, tc := range map[string]struct{ lease, renew, limit string }{
		"a short lease": {lease: "4s", renew: "3s", limit: "4s"},
		"a long lease":  {lease: "137s", renew: "107s", limit: "30s"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			// Without workers the claim is waiting already when the driver goes, however slow the machine is.
			leader := startLeader(t, w, "first", "--worker-threads=0", "--leader-election-retry-period=200ms",
				"--leader-election-lease-duration="+tc.lease, "--leader-election-renew-deadline="+tc.renew)
			w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
			w.Event(t, "data", "ExternalProvisioning")
			w.Driver.Stop()
			if code := leader.Exits(t, time.Minute); code != 1 {
				t.Errorf("exit code %d, want 1", code)
			}
			leader.Says(t, "the driver has been unavailable for "+tc.limit, shortTimeout)
			if message := w.Event(t, "data", "DriverNotConnected"); !strings.Contains(message, w.Driver.Name()) || !strings.Contains(message, "socket") {
				t.Errorf("the event of the claim is %q", message)
			}
			waitForHolder(t, w, "")
		})
	}
}

// A standby whose own driver works takes over from a leader that has lost its driver, although that could renew its lease.
func TestStandbyTakesOverFromALeaderWithoutDriver(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the 15 seconds that a leader waits for its driver")
	w := newWorld(t)
	defaults := []string{"--leader-election-lease-duration=15s", "--leader-election-renew-deadline=10s"}
	leader := startLeader(t, w, "first", defaults...)
	healthy := memdriver.Serve(t, memdriver.Config{Name: w.Driver.Name()})
	startCandidate(t, w, "second", append(defaults, "--csi-address="+healthy.Socket())...).Says(t, "Standing by", await.Patience)
	w.Driver.Stop()
	leader.Says(t, "Lost the connection to the CSI driver", shortTimeout)
	await.Eventually(t, "the metrics show the lost connection", func(ctx context.Context) (bool, error) {
		_, metrics, err := leader.Get(ctx, "/metrics")
		return strings.Contains(metrics, fmt.Sprintf("driver_connected{driver_name=%q} 0", w.Driver.Name())), err
	})
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	leader.Says(t, "the driver has been unavailable for 15s", time.Minute)
	w.Bound(t, "data")
	if volumes := healthy.Volumes(); len(volumes) != 1 {
		t.Errorf("the standby's driver has the volumes %v, want one", volumes)
	}
}

// A graceful stop deletes the Leases of operations that have ended.
func TestStopLeavesOnlyTheLeaderLease(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	leader := startCandidate(t, w, "first")
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	w.Bound(t, "data")
	leases := w.Client.CoordinationV1().Leases(w.Namespace)
	// A stop that has to clear the record first may run out of time on a busy machine.
	await.Eventually(t, "the Lease of the operation is free", func(ctx context.Context) (bool, error) {
		lease, err := leases.Get(ctx, leaseName(w)+"-op-0", metav1.GetOptions{})
		return err == nil && lease.Annotations[wellknown.AnnOperation] == "", nil
	})
	stopCleanly(t, leader)
	await.Eventually(t, "one Lease is left", func(ctx context.Context) (bool, error) {
		list, err := leases.List(ctx, metav1.ListOptions{})
		return err == nil && len(list.Items) == 1, err
	})
}

// takeLease sets "other-holder" as the holder of the lease for an hour.
func takeLease(t *testing.T, w *sidecar.World, name string) {
	t.Helper()
	leases := w.Client.CoordinationV1().Leases(w.Namespace)
	if err := cluster.Modify(t.Context(), name, leases.Get, leases.Update, func(lease *coordinationv1.Lease) {
		now := metav1.NowMicro()
		lease.Spec = coordinationv1.LeaseSpec{HolderIdentity: new("other-holder"), LeaseDurationSeconds: new(int32(3600)), RenewTime: &now, AcquireTime: &now}
	}); err != nil {
		t.Fatal(err)
	}
}

func leaseName(w *sidecar.World) string { return strings.ReplaceAll(w.Driver.Name(), ".", "-") }

// A leader that cannot reach the API server exits after renew deadline and retry period, here 10 s and 1 s. It survives a shorter
// outage.
func TestLeaderWithoutAPIServer(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the renew deadline of ten seconds")
	w := newWorld(t)
	class := w.Class(t, fixture.Class("c"))
	api, err := w.Cluster.NewRelay()
	if err = errors.Join(err, api.Open()); err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	leader := startLeader(t, w, "first", "--master="+api.URL(), "--leader-election-lease-duration=14s", "--leader-election-renew-deadline=10s")

	api.Close()
	leader.Says(t, "Cannot renew the leader lease", shortTimeout)
	if err := api.Open(); err != nil {
		t.Fatal(err)
	}
	w.Claim(t, fixture.Claim("data").Class(class))
	w.Bound(t, "data")
	if !leader.Running() {
		t.Fatal("an outage shorter than the renew deadline ended the leader")
	}

	api.Close()
	// The limit includes three seconds for events that cannot be written, and a margin for a busy machine.
	if code := leader.Exits(t, 30*time.Second); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	leader.Says(t, "\"Ending\"", 0)
	if _, end, _ := strings.Cut(leader.Log(), "\"Ending\""); !strings.Contains(end, "the leader lease is lost: not renewed for") {
		t.Error("the last log line does not give the cause of the lost lease")
	}
}

// Leader and standby serve all endpoints; leader_election_master_status tells them apart.
func TestHTTPEndpointsOfLeaderAndStandby(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	first := startLeader(t, w, "first")
	first.MustBeReady(t)
	second := startCandidate(t, w, "second")
	second.MustBeReady(t)
	second.Says(t, "Standing by", await.Patience)
	for process, leads := range map[*sidecar.Sidecar]string{first: "1", second: "0"} {
		for _, path := range []string{"/healthz", "/healthz/leader-election", "/readyz"} {
			if status, body, err := process.Get(t.Context(), path); err != nil || status != http.StatusOK || body != "ok" {
				t.Errorf("%s answers %d %q, %v, want 200 ok", path, status, body, err)
			}
		}
		_, body, err := process.Get(t.Context(), "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{
			`leader_election_master_status{name="` + leaseName(w) + `"} ` + leads,
			"process_start_time_seconds ", "go_goroutines ", "promhttp_metric_handler_requests_in_flight 1", "workqueue_depth{",
			`csi_sidecar_operations_seconds_count{driver_name="` + w.Driver.Name() + `",`,
		} {
			if got := strings.Count(body, "\n"+want); got == 0 || strings.HasPrefix(want, "process_") && got != 1 {
				t.Errorf("%d lines begin with %q", got, want)
			}
		}
		if strings.Contains(body, "apiserver_") || strings.Contains(body, "unknown-driver") {
			t.Error("the page has metrics of the API server libraries, or calls without a driver name")
		}
		wantStatus(t, process, "/debug/pprof/", http.StatusNotFound)
		wantStatus(t, process, "/nothing", http.StatusNotFound)
	}
}

// A second process in the leader's pod, for example from kubectl exec, stands by and does not release the lease when it exits.
// After a kill the new container of the pod takes the lease immediately, because it knows that the holder has ended.
func TestProcessesOfOnePod(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	first := startLeader(t, w, "pod.one")
	holder := waitForHolder(t, w, "pod-one")
	second := startCandidate(t, w, "pod.one")
	second.Says(t, "Standing by", await.Patience)
	stopCleanly(t, second)
	if now := waitForHolder(t, w, "pod-one"); now != holder || !first.Running() {
		t.Errorf("the lease is held by %q, want still by %q", now, holder)
	}
	if strings.Contains(second.Log(), "Successfully acquired lease") {
		t.Error("the second process has led")
	}

	first.Kill()
	again := startCandidate(t, w, "pod.one")
	again.Says(t, "Successfully acquired lease", await.Patience)
	// Another pod would have to wait until the lease expires, two minutes.
	if strings.Contains(again.Log(), "Standing by") {
		t.Error("the new container of the pod waited for the lease")
	}
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	w.Bound(t, "data")
}

// The lease counts for /readyz before the caches do. Otherwise the process would be ready for a moment after they have synced.
func TestForbiddenLeaseIsReportedBeforeTheCachesHaveSynced(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	o := w.Options("--leader-election")
	o.Kubeconfig = createLimitedAccount(t, w, rights{})
	process := sidecar.Start(t, o)
	process.Says(t, "Access to the leader Lease is forbidden", await.Patience)
	status, body, err := process.Get(t.Context(), "/readyz")
	if status != http.StatusServiceUnavailable || !strings.Contains(body, "not ready: lease") || !strings.Contains(body, "not ready: caches") {
		t.Errorf("/readyz answers %d %q, %v, want 503 with the lease and the caches", status, body, err)
	}
}

// Without rights to leases the process keeps running, is healthy but not ready, and logs the missing rule.
func TestForbiddenLeaseIsReported(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	o := w.Options("--leader-election", "--leader-election-namespace=default")
	process := sidecar.Start(t, o)
	process.Says(t, "Access to the leader Lease is forbidden", await.Patience)
	if !strings.Contains(process.Log(), "coordination.k8s.io") {
		t.Error("the log does not name the rule")
	}
	wantStatus(t, process, "/readyz", http.StatusServiceUnavailable)
	wantStatus(t, process, "/healthz/leader-election", http.StatusOK)
	if _, err := w.Client.CoordinationV1().Leases("default").Get(t.Context(), leaseName(w), metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("read the lease: %v, want that there is none", err)
	}
	stopCleanly(t, process)
}
