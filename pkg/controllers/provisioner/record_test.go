package provisioner

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// refuseWrites is an admission policy against a resource.
func refuseWrites(refused string) func(verb, resource, name string) error {
	return func(verb, resource, name string) error {
		if resource == refused && (verb == "create" || verb == "update") {
			return apierrors.NewForbidden(corev1.Resource(resource), name, errors.New("denied by a policy"))
		}
		return nil
	}
}

func TestQueuedClaimsHaveNoLease(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(always(endless)...)
		for i := range 20 {
			w.claim(fmt.Sprint("c", i))
		}
		if w.pass(time.Second); w.api.wrote("create leases") != w.cfg.CreateWorkers {
			t.Errorf("%d Leases, want one for each worker", w.api.wrote("create leases"))
		}
	})
}

// A new leader reads the claim from the API server, where it has an annotation that the cache drops.
func TestAppliedClaimDuringTakeover(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.die()
		w.claim("c")
		w.change("c", func(claim *corev1.PersistentVolumeClaim) { delete(claim.Annotations, wellknown.AnnLastApplied) })
		w.api.fallBehind()
		w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations[wellknown.AnnLastApplied] = "{}" })
		w.driver.answers(answer{code: codes.InvalidArgument})
		w.start()
		w.pass(time.Minute)
		w.calls(0) // at once, and not again as if the claim had changed
		if got := w.api.wrote("create leases") + w.api.wrote("update leases"); got != 2 {
			t.Errorf("%d writes of Leases, want one that records and one that clears", got)
		}
	})
}

func TestRefusedLeasesStopNeitherCreationNorDeletion(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.claim("c")
		w.pass(0)
		w.api.failing(refuseWrites("leases"))
		w.remove(w.live("c"))
		w.phase(pvOfC, corev1.VolumeReleased)
		w.claim("d")
		w.pass(0)
		if w.pv(pvOfC) != nil || w.pv("pvc-uid-of-d") == nil || len(w.events.having("Warning OperationNotRecorded")) != 1 {
			t.Errorf("PersistentVolumes %v and %v, events %v", w.pv(pvOfC), w.pv("pvc-uid-of-d"), w.events.having())
		}
	})
}

func TestRetainedPVOutlivesItsRecord(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.claim("c")
		w.pass(0)
		w.api.failing(refuseWrites("leases"))
		pv := w.pv(pvOfC)
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		w.put(pv)
		w.remove(w.live("c"))
		w.remove(pv)
		meanwhile()
		if w.pass(time.Hour); w.pv(pvOfC) == nil || len(w.events.having("finalizer", "driver-example-com-op-0")) == 0 {
			t.Errorf("PersistentVolume %v, events %v", w.pv(pvOfC), w.events.having())
		}
		w.api.failing(nil)
		if w.pass(6 * time.Minute); w.pv(pvOfC) != nil || w.leaseOf("c") != nil || w.driver.volumeCount() != 1 {
			t.Errorf("PersistentVolume %v, Lease %v, %d volumes", w.pv(pvOfC), w.leaseOf("c"), w.driver.volumeCount())
		}
	})
}
