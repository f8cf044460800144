package provisioner

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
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

func TestObjectsThatKeepChangingAreServed(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		const progress = "example.com/progress"
		w.api.distant.Store(true)
		w.claim("c")
		w.put(released().Obj())
		for i := range 40 {
			value := fmt.Sprint(i)
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations[progress] = value })
			w.put(plainClass().UID("class-1").Annotation(progress, value).Obj())
			if pv := w.pv("pv"); pv != nil {
				pv.Annotations[progress] = value
				w.put(pv)
			}
			w.pass(100 * time.Millisecond)
		}
		w.deletes(1, false)
		if writes := w.api.wrote("create leases") + w.api.wrote("update leases"); w.pv(pvOfC) == nil || writes > 2 {
			t.Errorf("PersistentVolume %v after %d writes of Leases, want one that records and one that clears", w.pv(pvOfC), writes)
		}
	})
}

func TestChangeWhileTheLeaseIsWritten(t *testing.T) {
	t.Parallel()
	edit := func(change func(*corev1.PersistentVolumeClaim)) func(*world) {
		return func(w *world) { w.change("c", change) }
	}
	annotate := func(key string) func(*world) {
		return edit(func(claim *corev1.PersistentVolumeClaim) { claim.Annotations[key] = "new" })
	}
	for name, tc := range map[string]struct {
		change    func(*world)
		withdraws bool
	}{
		"a label": {edit(func(c *corev1.PersistentVolumeClaim) {
			metav1.SetMetaDataLabel(&c.ObjectMeta, "app.kubernetes.io/name", "db")
		}), false},
		"a foreign annotation":     {annotate("example.com/progress"), false},
		"a similar domain":         {annotate("not-kubernetes.io/progress"), false},
		"an annotation of kubectl": {annotate("kubectl.kubernetes.io/restartedAt"), false},
		"the selected node":        {annotate(wellknown.AnnSelectedNode), true},
		"an annotation of ours":    {annotate(wellknown.AnnRebind), true},
		"the spec":                 {edit(func(c *corev1.PersistentVolumeClaim) { c.Spec.VolumeAttributesClassName = new("gold") }), true},
		"deletion":                 {func(w *world) { w.terminate("c") }, true},
		"a replaced class":         {func(w *world) { w.recreateClass(corrected) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.api.distant.Store(true)
				w.claim("c")
				w.pass(100 * time.Millisecond)
				w.calls()
				tc.change(w)
				w.pass(250 * time.Millisecond)
				if called := len(w.driver.createCalls()) > 0; called == tc.withdraws {
					t.Errorf("the driver was called right after the write: %t", called)
				}
				w.pass(time.Minute)
			})
		})
	}
}

// Earlier releases did not set the label, so it must not be needed to find a Lease.
func TestLeaseIsExcludedFromBackupsAndFoundWithoutThatLabel(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		wantExcluded := func() {
			t.Helper()
			if labels := w.leaseOf("c").Labels; labels["velero.io/exclude-from-backup"] != "true" {
				t.Errorf("the Lease has the labels %v", labels)
			}
		}
		w.driver.answers(endless, answer{after: 5 * time.Second})
		claim := w.claim("c")
		w.pass(time.Second)
		wantExcluded()

		w.die()
		earlier := w.leaseOf("c")
		earlier.Labels = map[string]string{"provisioner.storage.kubernetes.io/operations-of": driverName}
		w.put(earlier)
		w.remove(claim)
		w.start()
		w.pass(time.Second)
		wantExcluded()
		w.pass(5 * time.Minute)
		if w.pv(pvOfC) == nil || w.leaseOf("c") != nil {
			t.Errorf("the operation was not finished: PersistentVolume %v, Lease %v", w.pv(pvOfC), w.leaseOf("c"))
		}
	})
}
