package deleter

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// Without permission to patch, the volume is deleted once, and only the patch is retried. The event names the permission.
func TestMissingPatchPermission(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = func(cfg *kit.Setup) { cfg.RetryMax = 5 * time.Minute }
		denied := apierrors.NewForbidden(pvResource.GroupResource(), "pv", errors.New("cannot patch resource"))
		accept := w.refuse("patch", "*", denied)
		w.start()
		w.add(released("pv").Obj())
		w.pass(10 * time.Minute)
		w.wantCalls(1)
		w.wantPV("pv", true)
		w.wantRequests(1, "delete", "persistentvolumes")
		if len(w.eventsWith("Warning VolumeFailedDelete", "The volume is deleted", "cannot patch resource")) == 0 {
			w.Errorf("events: %v", w.eventsWith())
		}
		accept()
		w.pass(5 * time.Minute)
		w.wantCalls(1)
		w.wantPV("pv", false)
	})
}

// A PersistentVolume without the finalizer needs no PATCH request, and no permission for it.
func TestNoPatchWithoutFinalizer(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start()
		w.add(fixture.PV("pv").Driver(driverName).Phase(corev1.VolumeReleased).Obj())
		w.pass(time.Minute)
		w.wantCalls(1)
		w.wantPV("pv", false)
		w.wantRequests(0, "patch", "persistentvolumes")
	})
}

// An admission webhook may deny a DELETE request with the code of a conflict. Then the object still exists, and the DELETE is repeated, but
// not DeleteVolume.
func TestConflictOnDelete(t *testing.T) {
	inWorld(t, func(w *world) {
		begin := time.Now()
		denied := errors.New(`admission webhook "guard" denied the request`)
		var deleting atomic.Bool
		w.client.PrependReactor("*", "persistentvolumes", func(a clienttesting.Action) (bool, runtime.Object, error) {
			switch {
			case a.GetVerb() == "delete" && time.Since(begin) < 20*time.Second:
				deleting.Store(true)
				return true, nil, apierrors.NewConflict(pvResource.GroupResource(), "pv", denied)
			case a.GetVerb() == "get" && deleting.Load() && time.Since(begin) < 10*time.Second:
				return true, nil, errors.New("no connection")
			}
			return false, nil, nil
		})
		w.start()
		w.add(released("pv").Obj())
		w.pass(15 * time.Second)
		w.wantCalls(1)
		w.wantPV("pv", true)
		if n := len(w.eventsWith("Warning VolumeFailedDelete", "cannot be removed", "guard")); n < 3 {
			w.Errorf("%d events that tell of the webhook: %v", n, w.eventsWith())
		}
		w.pass(time.Minute)
		w.wantCalls(1)
		w.wantPV("pv", false)
	})
}

func TestRefusedRemovalOfTheFinalizerGetsAWarning(t *testing.T) {
	inWorld(t, func(w *world) {
		w.refuse("patch", "persistentvolumes", errWebhook)
		pv := released("pv").Policy(retain).Obj()
		pv.Finalizers = []string{wellknown.FinalizerPV}
		pv.DeletionTimestamp = new(metav1.Now())
		w.add(pv)
		w.start()
		w.wantEvents(1, "Warning VolumeFailedDelete", "finalizer", "webhook")
	})
}
