package provisioner

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

const (
	awayWarning = "Warning ProvisioningFailed CreateVolume waits until the API server"
	anyResource = ""
)

var (
	errRefusedConnection = errors.New("connection refused")
	errRBAC              = apierrors.NewForbidden(corev1.Resource("leases"), "", errors.New(`cannot use resource "leases" in API group "x"`))
	errQuota             = apierrors.NewForbidden(corev1.Resource("leases"), "", errors.New("exceeded quota"))
	errEtcdFull          = &apierrors.StatusError{ErrStatus: metav1.Status{
		Code:    http.StatusInternalServerError,
		Message: "etcdserver: mvcc: database space exceeded",
	}}
	errEtcdLost = apierrors.NewTooManyRequests("storage is (re)initializing: etcdserver: no leader", 1)
	errWebhook  = apierrors.NewInternalError(errors.New("failed calling webhook"))
)

// failRequests lets the requests for one resource, or for all, fail with leaseErr, and the probes with probeErr. It
// returns the number of probes.
func (w *world) failRequests(failing string, leaseErr, probeErr error) *atomic.Int32 {
	var probes atomic.Int32
	w.api.failing(func(verb, resource, _ string) error {
		switch {
		case verb == "list" && resource == "persistentvolumes":
			probes.Add(1)
			return probeErr
		case failing == anyResource, failing == resource:
			return leaseErr
		}
		return nil
	})
	return &probes
}

// delay makes the matching requests of the running instance take that long.
func (w *world) delay(verb, resource string, d time.Duration) {
	client, _ := w.c.reader.Client.(*fake.Clientset)
	w.intercept(verb, resource, func(clienttesting.Action) (bool, runtime.Object, error) {
		client.Unlock() // The clientset holds its lock during a request.
		defer client.Lock()
		time.Sleep(d)
		return false, nil, nil
	})
}

func (w *world) wantVolumes(want int) {
	w.Helper()
	if got := w.driver.volumeCount(); got != want {
		w.Errorf("the driver has %d volumes, want %d; events %v", got, want, w.events.having("Warning"))
	}
}

func TestNoVolumeLeaksWhileTheAPIServerIsAway(t *testing.T) {
	t.Parallel()
	for name, err := range map[string]error{
		"connections are refused":          errRefusedConnection,
		"a load balancer answers":          apierrors.NewServiceUnavailable("no backend"),
		"a proxy knows no such path":       apierrors.NewNotFound(corev1.Resource("x"), ""),
		"the service account is recreated": apierrors.NewUnauthorized("the token is invalid"),
		"the bindings are recreated":       errRBAC,
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(cfg *setup) { cfg.CreateWorkers = 10 }, func(t *testing.T, w *world) {
				w.claim("earlier") // Its PV is saved just before the outage, and must not count as a sign of life.
				w.pass(0)
				probes := w.failRequests(anyResource, err, err)
				for i := range 20 {
					w.claim(fmt.Sprint("c", i))
				}
				w.pass(6500 * time.Millisecond)
				if got := len(w.events.having(awayWarning, err.Error())); got != 10 {
					t.Errorf("%d Warnings, want one for each worker: %v", got, w.events.having())
				}
				if w.pass(time.Minute); probes.Load() < 60 || probes.Load() > 67 {
					t.Errorf("%d probes, want one each second", probes.Load())
				}

				w.die()
				for i := range 20 {
					w.remove(w.live(fmt.Sprint("c", i)))
				}
				w.api.failing(nil)
				w.start()
				w.pass(time.Hour)
				w.wantVolumes(1)
			})
		})
	}
}

// etcd fails in a burst, and the leader exits because it can't renew its lease. The claims are deleted
// before its successor starts, so only a record can lead that successor to a volume.
func TestNoVolumeLeaksWhileEtcdFails(t *testing.T) {
	t.Parallel()
	const claims, workers = 150, 10
	for name, tc := range map[string]struct {
		writeErr, readErr error
		cause             string
	}{
		"it is full":                         {errEtcdFull, nil, "as when etcd is full"},
		"it is full, and the server is busy": {errEtcdFull, apierrors.NewTooManyRequests("busy", 1), "as when etcd is full"},
		"it has lost its quorum":             {apierrors.NewTimeoutError("no response in time", 0), errEtcdLost, "(re)initializing"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(cfg *setup) { cfg.CreateWorkers = workers }, func(t *testing.T, w *world) {
				w.driver.answers(slices.Repeat([]answer{{after: time.Second}}, claims)...)
				for i := range claims {
					w.claim(fmt.Sprint("c", i))
				}
				w.pass(1500 * time.Millisecond) // The first PVs are saved, and the next calls are running.
				w.api.failing(func(verb, _, _ string) error {
					if verb == "get" || verb == "list" {
						return tc.readErr
					}
					return tc.writeErr
				})
				w.pass(29 * time.Second)
				if got := len(w.events.having(awayWarning, tc.cause)); got != workers {
					t.Errorf("%d Warnings name the cause, want one for each worker", got)
				}

				w.die()
				for i := range claims {
					w.remove(w.live(fmt.Sprint("c", i)))
				}
				w.api.failing(nil)
				w.start()
				w.pass(time.Hour)
				leaked := w.driver.volumeCount()
				for i := range claims {
					if w.pv(fmt.Sprint("pvc-uid-of-c", i)) != nil {
						leaked--
					}
				}
				if leaked != 0 {
					t.Errorf("%d of the driver's volumes have no PersistentVolume", leaked)
				}
			})
		})
	}
}

// failLeasesAndBadPVs acts as a webhook. The PVs of claims with "bad" in their name get pvErr.
func (w *world) failLeasesAndBadPVs(pvErr error) {
	w.api.failing(func(verb, resource, name string) error {
		switch {
		case verb == "get", verb == "list":
			return nil
		case resource == "leases":
			return errWebhook
		case resource == "persistentvolumes" && strings.Contains(name, "bad"):
			return pvErr
		}
		return nil
	})
}

func TestFailingPVsHoldAHealthyClaimFor30SecondsAtMost(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.failLeasesAndBadPVs(errWebhook)
		w.claim("bad")
		w.pass(6 * time.Second) // Its PV fails after five seconds, and at each retry.
		w.claim("c")
		w.pass(28 * time.Second)
		w.wantVolumes(1)
		w.pass(time.Second)
		w.wantVolumes(2)

		// Each saved PV lets the next failure begin a new wait, but no claim waits twice. The claims
		// arrive at all distances from that failure.
		const rounds = 20
		for i := range rounds {
			w.pass(2 * time.Second)
			w.claim(fmt.Sprint("bad", i))
			w.pass(time.Duration(i) * 100 * time.Millisecond)
			w.claim(fmt.Sprint("c", i))
			w.pass(saveDoubt + probeInterval)
			w.wantVolumes(2 + 2*(i+1))
		}
	})
}

func TestSavedPVEndsTheDoubtAboutEtcd(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.failLeasesAndBadPVs(errWebhook)
		w.claim("bad")
		w.pass(5500 * time.Millisecond)
		w.failLeasesAndBadPVs(nil)
		w.pass(5 * time.Second) // The retry saves the PV, which has ceased to be a sign of life by now.

		w.claim("c")
		w.pass(0)
		w.wantVolumes(2)
	})
}

func TestRejectedPVHoldsNoOtherClaim(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.failLeasesAndBadPVs(apierrors.NewBadRequest("the webhook denied the request"))
		w.claim("bad")
		w.pass(10 * time.Second)

		w.claim("c")
		w.pass(0)
		w.wantVolumes(2)
	})
}

func TestClaimIsServedWhenTheAPIServerReturns(t *testing.T) {
	t.Parallel()
	for outage, attempts := range map[time.Duration]int{20 * time.Second: 1, 31 * time.Second: 2, time.Hour: 2} {
		t.Run(outage.String(), func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.failRequests(anyResource, errRefusedConnection, errRefusedConnection)
				w.claim("c")
				w.pass(outage)
				w.wantVolumes(0)
				probes := w.failRequests("nothing", nil, nil)
				w.pass(3 * time.Second)
				w.wantVolumes(1)
				if got := len(w.events.having("Normal Provisioning External")); got != attempts || w.pv(pvOfC) == nil {
					t.Errorf("%d attempts, want %d; PersistentVolume %v", got, attempts, w.pv(pvOfC))
				}
				if w.pass(time.Hour); probes.Load() > 2 {
					t.Errorf("%d probes after the outage", probes.Load())
				}
			})
		})
	}
}

func TestChangeWhileTheAPIServerIsAway(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change  func(*world)
		volumes int
	}{
		"the claim is deleted": {func(w *world) { w.terminate("c") }, 0},
		"the Lease is written": {func(w *world) { w.failRequests("nothing", nil, errRefusedConnection) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.claim("earlier") // This leaves a Lease, whose update is retried.
				w.pass(time.Minute)
				w.failRequests(anyResource, errRefusedConnection, errRefusedConnection)
				w.claim("c")
				w.pass(7 * time.Second)
				tc.change(w)
				w.pass(15 * time.Second)
				w.api.failing(nil)
				w.pass(time.Minute)
				w.wantVolumes(1 + tc.volumes)
				if got := w.events.having("OperationNotRecorded"); len(got) > 0 {
					t.Errorf("events %v", got)
				}
			})
		})
	}
}

func TestShutdownEndsTheWaitForTheAPIServer(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.failRequests(anyResource, errRefusedConnection, errRefusedConnection)
		w.claim("c")
		w.pass(10 * time.Second)
		if took := w.term(time.Minute); took > flushTimeout {
			t.Errorf("the shutdown took %s", took)
		}
		w.wantVolumes(0)
	})
}

func TestWhatDoesNotDelayAFirstCall(t *testing.T) {
	t.Parallel()
	noNamespace := fmt.Errorf("%w: %w", apierr.ErrNoPodNamespace, apierrors.NewNotFound(corev1.Resource("namespaces"), "x"))
	for name, tc := range map[string]struct {
		edit               func(*setup)
		leaseErr, probeErr error
		neverRead          bool
		probes             int32
	}{
		"an ordinary claim":              {probeErr: errRefusedConnection},
		"only Leases are refused":        {leaseErr: errQuota, probes: 1},
		"only Leases are denied":         {leaseErr: errRBAC, probes: 1},
		"the probe gets a 429":           {leaseErr: errQuota, probeErr: apierrors.NewTooManyRequests("busy", 1), probes: 1},
		"the pod's namespace is missing": {leaseErr: noNamespace, probeErr: errRefusedConnection},
		"Leases were never granted":      {leaseErr: errRBAC, probeErr: errRefusedConnection, neverRead: true},
		"Leases are disabled": {
			edit: func(cfg *setup) { cfg.Operations.ReadOnly = true }, leaseErr: errRefusedConnection, probeErr: errRefusedConnection,
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, tc.edit, func(t *testing.T, w *world) {
				probes := w.failRequests("leases", tc.leaseErr, tc.probeErr)
				if tc.neverRead {
					w.die()
					w.start()
				}
				for i := range 20 {
					w.claim(fmt.Sprint("c", i))
				}
				w.pass(0)
				w.wantVolumes(20)
				if w.pass(time.Minute); probes.Load() != tc.probes || len(w.events.having(awayWarning)) > 0 {
					t.Errorf("%d probes, want %d; events %v", probes.Load(), tc.probes, w.events.having("Warning"))
				}
			})
		})
	}
}

func TestHangingLeasesDelayAFirstCallNoLonger(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.delay("*", "leases", 10*time.Second)
		for i := range 20 {
			w.claim(fmt.Sprint("c", i))
		}
		w.pass(5 * time.Second)
		w.wantVolumes(20)
		if got := w.events.having(awayWarning); len(got) > 0 {
			t.Errorf("events %v", got)
		}
	})
}

func TestSlowProbeIsNamedAndCounts(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.failRequests("leases", errQuota, nil)
		w.delay("list", "persistentvolumes", 14500*time.Millisecond)
		w.claim("c")
		if w.pass(4 * time.Second); len(w.events.having(awayWarning)) != 0 {
			t.Errorf("events %v", w.events.having())
		}
		if w.pass(time.Second); len(w.events.having(awayWarning, "no response")) != 1 {
			t.Errorf("events %v", w.events.having())
		}
		w.wantVolumes(0)
		w.pass(10 * time.Second)
		w.wantVolumes(1)
	})
}

func TestSavedPVIsASignOfLife(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(answer{after: 3 * time.Second})
		w.claim("slow")
		w.pass(0)
		w.failRequests("leases", errQuota, errRefusedConnection)
		w.claim("c")
		w.pass(2 * time.Second)
		w.wantVolumes(0)
		w.pass(time.Second)
		w.wantVolumes(2)

		// PVs without a record keep the sign fresh, however long the probes fail.
		for i := range 10 {
			w.pass(900 * time.Millisecond)
			w.claim(fmt.Sprint("c", i))
		}
		w.pass(0)
		w.wantVolumes(12)
	})
}
