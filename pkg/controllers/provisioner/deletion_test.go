package provisioner

import (
	"errors"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// released returns a PersistentVolume of the driver whose claim is deleted.
func released() *fixture.PVBuilder {
	return fixture.PV("pv").UID("pv-uid").ProvisionedBy(driverName).Class("fast").Phase(corev1.VolumeReleased).
		BoundTo(fixture.Claim("c").UID("claim-uid").Obj())
}

// deletes compares the number of DeleteVolume calls, and whether the PersistentVolume exists.
func (w *world) deletes(want int, there bool) {
	w.Helper()
	if got := len(w.driver.deleteCalls()); got != want {
		w.Errorf("%d DeleteVolume calls, want %d", got, want)
	}
	if got := w.pv("pv") != nil; got != there {
		w.Errorf("PersistentVolume there: %v, want %v", got, there)
	}
}

// There is one DELETE, one PATCH and one DeleteVolume call for each volume, also if the cache lags behind.
func TestEachVolumeIsDeletedOnce(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.put(released().Obj())
		w.api.lag(true) // the cache keeps the released PersistentVolume with the finalizer
		w.pass(time.Second)
		for range 5 {
			w.api.tellAgain("persistentvolumes//pv")
			w.pass(time.Second)
		}
		w.api.lag(false)
		w.pass(time.Minute)
		w.deletes(1, false)
		if del, patch := w.api.wrote("delete persistentvolumes"), w.api.wrote("patch persistentvolumes"); del != 1 || patch != 1 {
			t.Errorf("%d DELETE and %d PATCH requests, want 1 and 1", del, patch)
		}
	})
}

// The volume of a claim is never created and deleted at the same time. The second call is made after the first.
func TestCreateAndDeleteDoNotOverlap(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(answer{after: 2 * time.Second})
		claim := w.claim("c")
		w.pass(time.Second)
		w.remove(claim)
		w.put(fixture.PV("pv").UID("pv-uid").ProvisionedBy(driverName).Phase(corev1.VolumeReleased).BoundTo(claim).Obj())
		w.pass(900 * time.Millisecond)
		w.deletes(0, true)
		w.pass(time.Second)
		w.deletes(1, false)
	})
}

// A PersistentVolume is released when it gets the finalizer, and the cache has it without. The finalizer is removed with the object.
func TestFinalizerAddedDuringRelease(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		const key = "persistentvolumes//pv"
		added, reads := false, 0
		w.api.failing(func(verb, resource, _ string) error { // mu is held
			switch {
			case verb == "patch" && resource == "persistentvolumes" && !added:
				added = true
				w.api.edit(key, func(pv *corev1.PersistentVolume) { pv.Status.Phase = corev1.VolumeReleased })
				w.api.lagging = true // the cache lacks the finalizer
			case verb == "get" && resource == "persistentvolumes" && w.api.deletes > 0:
				if reads++; reads == 1 {
					return errors.New("no connection")
				}
			}
			return nil
		})
		w.put(fixture.PV("pv").UID("pv-uid").Driver(driverName).Class("fast").BoundTo(fixture.Claim("c").UID("claim-uid").Obj()).Phase(corev1.VolumeBound).Obj())
		w.pass(10 * time.Second)
		w.api.lag(false)
		w.pass(time.Minute)
		w.deletes(1, false)
		if !added {
			t.Error("the finalizer was never added")
		}
		if n := w.api.wrote("delete persistentvolumes"); n != 1 {
			t.Errorf("%d DELETE requests, want 1", n)
		}
	})
}

// If another PersistentVolume gets the name while the driver deletes the volume, it is not deleted.
func TestDeletionChecksUID(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.deletes = []answer{{after: time.Second}}
		w.put(released().Obj())
		w.pass(500 * time.Millisecond)
		w.api.lag(true)
		another := fixture.PV("pv").UID("another-uid").ProvisionedBy(driverName).Handle("another").Phase(corev1.VolumeBound).Obj()
		w.api.putUnseen(another)
		w.pass(time.Minute)
		w.deletes(1, true)
		if pv := w.pv("pv"); pv.DeletionTimestamp != nil || !slices.Contains(pv.Finalizers, wellknown.FinalizerPV) {
			t.Errorf("the other PersistentVolume is being deleted: %v, finalizers %v", pv.DeletionTimestamp, pv.Finalizers)
		}
		if told := w.events.having("Warning"); len(told) != 0 {
			t.Errorf("events: %v", told)
		}
	})
}

// The StorageClass of a static PersistentVolume may define the name of the secret by an annotation of the claim. That claim has left
// the cache before the deletion, so the volume is deleted without a secret, and an event says so.
func TestDeletionSecretsFromAnnotations(t *testing.T) {
	t.Parallel()
	const template = "${pvc.annotations['example.com/key']}"
	claim := func(uid string) *fixture.ClaimBuilder {
		return fixture.Claim("c").UID(uid).Class("templated").For("other")
	}
	for name, tc := range map[string]struct {
		claim           *corev1.PersistentVolumeClaim // nil: gone
		name, namespace string
		deleted         bool
		wantKeys        int
		event           string
	}{
		"the claim is gone":            {nil, template, "default", true, 0, "without a secret"},
		"it was created anew":          {claim("another").Annotation("example.com/key", "s").Obj(), template, "default", true, 0, "without a secret"},
		"the namespace cannot be told": {nil, "s", template, false, 0, "invalid tokens"},
		"another token cannot be told": {nil, template + "${x}", "default", false, 0, "invalid tokens"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				secret := fixture.Secret("default", "s", nil)
				secret.Data = map[string][]byte{"key": []byte("value")}
				w.put(secret)
				w.put(fixture.Class("templated").Provisioner(driverName).Parameter(wellknown.ParamSecretName, tc.name).Parameter(wellknown.ParamSecretNamespace, tc.namespace).Obj())
				if tc.claim != nil {
					w.put(tc.claim)
					w.vanishUnseen(tc.claim)
				}
				w.put(fixture.PV("pv").UID("pv-uid").Driver(driverName).Class("templated").Phase(corev1.VolumeReleased).BoundTo(claim("claim-uid").Obj()).Obj())
				w.pass(500 * time.Millisecond)
				calls := w.driver.deleteCalls()
				if (len(calls) == 1) != tc.deleted || (tc.deleted && len(calls[0].keys) != tc.wantKeys) {
					t.Errorf("DeleteVolume calls %v", calls)
				}
				warnings := w.events.having("Warning VolumeFailedDelete", tc.event)
				reports := w.events.having("Report (no_secret)")
				if lacksSecret := tc.deleted && tc.wantKeys == 0; lacksSecret != (len(reports) == 1) {
					t.Errorf("reports %v", reports)
				}
				if all := w.events.having("Warning"); (tc.event != "") != (len(warnings) == 1) || len(all) != len(warnings)+len(reports) {
					t.Errorf("warnings %v", all)
				}
			})
		})
	}
}

// A populator has the volume created for a helper PVC, and then points claimRef at the user's PVC.
func TestLostHelperOfPopulatorHoldsNoVolume(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		claim, uid string
		deletes    int
	}{
		"the helper":                          {"prime-uid-of-target", "uid-of-first", 1},
		"a user's PVC whose volume was moved": {"data", "uid-of-first", 0},
		"a later PVC with the helper's name":  {"prime-uid-of-target", "restored", 0},
		"the helper of an earlier PVC":        {"prime-uid-of-earlier", "uid-of-first", 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				pv := released().Obj()
				pv.Name, pv.Spec.ClaimRef.UID = "pvc-uid-of-first", "uid-of-target"
				lost := fixture.Claim(tc.claim).UID(tc.uid).Volume(pv.Name).Obj()
				lost.Status.Phase = corev1.ClaimLost
				w.put(lost)
				w.pass(0)

				w.put(pv)
				w.pass(time.Minute)
				if got := len(w.driver.deleteCalls()); got != tc.deletes {
					t.Errorf("%d DeleteVolume calls, want %d", got, tc.deletes)
				}
			})
		})
	}
}
