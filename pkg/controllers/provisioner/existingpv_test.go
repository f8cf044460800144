package provisioner

import (
	"errors"
	"slices"
	"testing"
	"time"

	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// intercept adds a reactor to the client of the running instance.
func (w *world) intercept(verb, resource string, react func(action clienttesting.Action) (handled bool, object runtime.Object, err error)) {
	w.Helper()
	client, ok := w.c.reader.Client.(*fake.Clientset)
	if !ok {
		w.Fatalf("the client is a %T", w.c.reader.Client)
	}
	client.PrependReactor(verb, resource, react)
}

// vanish deletes the object at once, ignoring finalizers.
func (w *world) vanish(key string) {
	w.api.mu.Lock()
	defer w.api.mu.Unlock()
	w.api.edit(key, func(pv *corev1.PersistentVolume) {
		now := pv.CreationTimestamp
		pv.DeletionTimestamp, pv.Finalizers = &now, nil
	})
}

// The API server accepts a PersistentVolume, and the response is lost. Before the request is repeated, the claim and the volume are
// deleted. Then the PersistentVolume must not be created again.
func TestLostResponseOfSavedPV(t *testing.T) {
	inWorld(t, withoutRecords, func(t *testing.T, w *world) {
		begin, tries := time.Now(), 0
		w.intercept("create", "persistentvolumes", func(action clienttesting.Action) (bool, runtime.Object, error) {
			tries++
			switch {
			case tries == 1:
				_, _ = w.api.react(action)
				return true, nil, apierrors.NewTimeoutError("the answer is lost", 0)
			case time.Since(begin) < time.Minute:
				return true, nil, apierrors.NewInternalError(errors.New("etcd is away"))
			}
			return false, nil, nil
		})
		claim := w.claim("c")
		w.pass(30 * time.Second)
		w.remove(claim)
		w.phase("pvc-uid-of-c", corev1.VolumeReleased)
		w.pass(time.Hour)
		if n := len(w.driver.deleteCalls()); n != 1 || w.pv("pvc-uid-of-c") != nil {
			t.Errorf("%d DeleteVolume calls, PersistentVolume %v", n, w.pv("pvc-uid-of-c"))
		}
		if n := len(w.c.states.Where(anyState)); n != 0 {
			t.Errorf("%d creates are remembered", n)
		}
		w.calls(0)
	})
}

// The deletion of one PersistentVolume does not affect another one that is not saved yet.
func TestDeletionOfOtherPVKeepsOperation(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pv   func(claim *corev1.PersistentVolumeClaim) *fixture.PVBuilder
		want bool // the operation has ended
	}{
		"the very one": {func(claim *corev1.PersistentVolumeClaim) *fixture.PVBuilder {
			return fixture.PV("pvc-uid-of-c").ProvisionedBy(driverName).Handle("id-of-pvc-uid-of-c").BoundTo(claim)
		}, true},
		"another handle": {func(claim *corev1.PersistentVolumeClaim) *fixture.PVBuilder {
			return fixture.PV("pvc-uid-of-c").ProvisionedBy(driverName).Handle("another").BoundTo(claim)
		}, false},
		"another name": {func(claim *corev1.PersistentVolumeClaim) *fixture.PVBuilder {
			return fixture.PV("pv").ProvisionedBy(driverName).Handle("id-of-pvc-uid-of-c").BoundTo(claim)
		}, false},
		"no claim": {func(*corev1.PersistentVolumeClaim) *fixture.PVBuilder {
			return fixture.PV("pvc-uid-of-c").ProvisionedBy(driverName).Handle("id-of-pvc-uid-of-c")
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.api.failing(refuseNewPVs)
				claim := w.claim("c")
				w.pass(time.Second)
				w.end()
				w.c.PVExists(t.Context(), tc.pv(claim).Obj())
				state := w.c.states.Get(claim.UID)
				if saved, ended := state.(provisioning.Saved); ended != tc.want || (ended && saved.PV != "pvc-uid-of-c") {
					t.Errorf("%T, saved as %q", state, saved.PV)
				}
			})
		})
	}
}

// A PersistentVolume with the same name is being deleted without its volume, which is also that of the claim. The volume gets a new
// PersistentVolume when the name is free, unless it was retained or the claim is gone.
func TestVolumeOfTerminatingPV(t *testing.T) {
	former := func() *fixture.PVBuilder {
		return fixture.PV("pvc-uid-of-c").UID("former").Driver(driverName).Handle("id-of-pvc-uid-of-c").Phase(corev1.VolumeReleased).
			Finalizer("kubernetes.io/pv-protection").BoundTo(fixture.Claim("c").UID("uid-of-c").Obj()).Terminating()
	}
	kept := corev1.PersistentVolumeReclaimRetain
	t.Parallel()
	for name, tc := range map[string]struct {
		pv    *corev1.PersistentVolume
		seen  bool // the cache has it while the operation is unanswered
		inUse bool // that PersistentVolume decides about the volume
		gone  bool // the claim
	}{
		"without the finalizer":               {pv: former().Obj()},
		"with the finalizer, to be kept":      {pv: former().Finalizer(wellknown.FinalizerPV).Policy(kept).Obj(), inUse: true},
		"without the finalizer and the claim": {pv: former().Obj(), gone: true, inUse: true},
		"without the finalizer, and seen":     {pv: former().Obj(), seen: true},
		"with the finalizer":                  {pv: former().Finalizer(wellknown.FinalizerPV).Obj(), inUse: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				const key = "persistentvolumes//pvc-uid-of-c"
				w.driver.answers(answer{after: time.Second, code: map[bool]codes.Code{true: codes.DeadlineExceeded}[tc.seen], made: true})
				claim := w.claim("c")
				w.pass(500 * time.Millisecond)
				if tc.seen {
					w.put(tc.pv)
				} else {
					w.api.putUnseen(tc.pv)
				}
				if tc.gone {
					w.remove(claim)
				}
				w.pass(20 * time.Second)
				if inUse := len(w.events.having("Warning ProvisioningFailed", "in use")) != 0; inUse != tc.inUse {
					t.Fatalf("in use: %v, events %v", inUse, w.events.having())
				}
				if tc.inUse {
					return
				}
				if n := len(w.c.states.Where(provisioning.Outstanding)); n != 1 || !w.recorded("c") {
					t.Fatalf("%d creates are outstanding, recorded %v", n, w.recorded("c"))
				}
				w.vanish(key)
				w.pass(time.Minute)
				if pv := w.pv("pvc-uid-of-c"); pv == nil || pv.UID == "former" || !slices.Contains(pv.Finalizers, wellknown.FinalizerPV) {
					t.Errorf("PersistentVolume %v", pv)
				}
			})
		})
	}
}

// An unanswered restore ends if its PersistentVolume exists. Its snapshot is released as usual.
func TestExistingPVReleasesSnapshot(t *testing.T) {
	t.Parallel()
	for name, restarted := range map[string]bool{"by the process that called": false, "by the next process": true} {
		t.Run(name, func(t *testing.T) {
			var snapshots snapclientset.Interface
			inWorld(t, func(cfg *setup) { snapshots = withSnapshot(cfg) }, func(t *testing.T, w *world) {
				w.driver.answers(madeInBad, answer{after: time.Hour})
				w.put(restore("a").Obj())
				w.pass(500 * time.Millisecond)
				if !protects(t, snapshots) || !w.recorded("a") {
					t.Fatalf("protected %v, recorded %v", protects(t, snapshots), w.recorded("a"))
				}
				if restarted {
					w.die()
				}
				w.put(fixture.PV("pvc-uid-of-a").ProvisionedBy(driverName).Handle("id-of-pvc-uid-of-a").BoundTo(w.live("a")).Phase(corev1.VolumeBound).Obj())
				if restarted {
					w.start()
				}
				w.pass(10 * time.Second)
				if protects(t, snapshots) || w.recorded("a") {
					t.Errorf("protected %v, recorded %v", protects(t, snapshots), w.recorded("a"))
				}
			})
		})
	}
}

// A claim that waits to be bound gets no second volume, also with other flags for volume names, in this process or the next.
func TestExistingPVWithOtherNameFormat(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Settings.VolumeNamePrefix, cfg.Settings.VolumeNameUUIDLength = "foo", 5 }, func(t *testing.T, w *world) {
		w.claim("c")
		w.pass(time.Second)
		if w.pv("foo-uidof") == nil {
			t.Fatal("no PersistentVolume")
		}
		touch := func(value string) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations["a"] = value })
			w.pass(time.Minute)
		}
		touch("1")
		w.die()
		w.start()
		touch("2")
		w.calls(0)
	})
}
