package provisioner

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// A PersistentVolume that the API server rejects is retried, with an event for each attempt, until it is accepted.
func TestSavingIsRetried(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(refuseNewPVs)
		claim := w.claim("c")
		w.pass(time.Second)
		if !w.recorded("c") {
			t.Error("the operation of a volume without a PersistentVolume is not recorded")
		}
		w.remove(claim)
		w.pass(time.Hour)
		w.calls(0) // no further calls
		if len(w.driver.deleteCalls()) != 0 || len(w.events.having("Warning ProvisioningFailed", "cannot be saved", "no connection")) == 0 {
			t.Errorf("%d DeleteVolume calls, events %v", len(w.driver.deleteCalls()), w.events.having())
		}
		w.api.failing(nil)
		w.pass(time.Minute)
		if w.pv("pvc-uid-of-c") == nil || w.live("c") != nil {
			t.Errorf("PersistentVolume %v, claim %v", w.pv("pvc-uid-of-c"), w.live("c"))
		}
	})
}

// A claim whose PersistentVolume is saved is not provisioned again before the cache has the PersistentVolume, whatever events come.
func TestSavedClaimWithStaleCache(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.claim("c")
		w.pass(0)
		w.api.lag(true)
		w.driver.answers(answer{after: 10 * time.Millisecond})
		w.put(fixture.Claim("d").UID("uid-of-d").Class("fast").For(driverName).Obj())
		w.c.claimQueue.Add("uid-of-c")
		w.pass(20 * time.Second)
		w.api.lag(false)
		w.pass(20 * time.Second)
		names := map[string]int{}
		for _, call := range w.driver.createCalls() {
			names[call.name]++
		}
		if diff := cmp.Diff(map[string]int{"pvc-uid-of-c": 1, "pvc-uid-of-d": 1}, names); diff != "" {
			t.Errorf("calls (-want +got):\n%s", diff)
		}
	})
}

// The cache has a claim without a volume, although its PersistentVolume was created and deleted. The API server is asked before another
// volume is created.
func TestStaleClaimAfterDeletion(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		claim := w.claim("c")
		w.pass(0)
		w.driver.answers(answer{after: 100 * time.Millisecond})
		w.pass(time.Second)
		// The cache of claims is not updated. The changes of PersistentVolumes are applied one by one.
		w.api.lag(true)
		w.bind("c")
		w.remove(claim)
		pv := w.api.PV("pvc-uid-of-c")
		w.phase(pv.Name, corev1.VolumeReleased)
		w.api.vanish("persistentvolumes//" + pv.Name)
		w.pass(time.Minute)
		w.calls(0)
		w.api.lag(false)
		w.pass(time.Minute)
		w.calls(0)
	})
}

// A claim whose PersistentVolume was deleted before it was bound gets another volume.
func TestPVDeletedBeforeBinding(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.claim("c")
		w.pass(500 * time.Millisecond)
		w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations["a"] = "b" })
		w.pass(500 * time.Millisecond)
		w.calls(0)
		pv := w.pv("pvc-uid-of-c")
		pv.Finalizers = nil
		w.put(pv)
		w.remove(pv)
		w.pass(4 * time.Second)
		w.calls(0, 1)
	})
}

// If two claims get the same volume name, the second one gets an event, and never the volume of the first, also when that is deleted.
func TestTwoClaimsWithOneVolumeName(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Settings.VolumeNameUUIDLength = 3 }, func(t *testing.T, w *world) {
		w.driver.answers(answer{after: 20 * time.Millisecond}, answer{after: 30 * time.Millisecond})
		first := w.claim("c")
		w.pass(0)
		w.claim("d")
		w.pass(10 * time.Millisecond)
		w.api.lag(true) // the second operation begins before the cache has the PersistentVolume of the first
		w.pass(200 * time.Millisecond)
		w.api.lag(false)
		pv := w.pv("pvc-uid")
		if pv == nil || pv.Spec.ClaimRef.UID != first.UID {
			t.Fatalf("PersistentVolume %v", pv)
		}
		if len(w.events.having("Warning ProvisioningFailed", "in use", "pvc-uid")) != 1 {
			t.Errorf("events: %v", w.events.having())
		}
		w.pass(10 * time.Second)
		if got := len(w.driver.createCalls()); got != 2 {
			t.Errorf("%d calls, want 2", got)
		}
		w.remove(first)
		w.phase("pvc-uid", corev1.VolumeReleased)
		w.pass(10 * time.Minute)
		if got := w.pv("pvc-uid"); got == nil || got.UID == pv.UID || got.Spec.ClaimRef.UID != "uid-of-d" {
			t.Errorf("the second claim got %v", got)
		}
		if len(w.driver.createCalls()) != 3 || len(w.driver.deleteCalls()) != 1 || w.driver.volumeCount() != 1 {
			t.Errorf("%d creates, %d deletes, %d volumes", len(w.driver.createCalls()), len(w.driver.deleteCalls()), w.driver.volumeCount())
		}
	})
}

// For the driver, claims with one volume name have the same volume. No call is made for one of them while the volume of the other is being
// created or deleted.
func TestCallsForOneVolumeNameDoNotOverlap(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Settings.VolumeNameUUIDLength = 3 }, func(t *testing.T, w *world) {
		const create, wait, del = 50 * time.Millisecond, 500 * time.Millisecond, 1500 * time.Millisecond
		w.driver.answers(answer{after: create}, answer{code: codes.Aborted}, answer{after: 2 * time.Second})
		w.driver.deletes = []answer{{after: del}}
		first := w.claim("c")
		w.pass(0)
		w.claim("d")
		w.pass(10 * time.Millisecond)
		w.api.lag(true) // the second operation begins before the cache has the PersistentVolume of the first
		w.pass(wait)
		w.api.lag(false)
		w.remove(first)
		w.phase("pvc-uid", corev1.VolumeReleased)
		w.pass(time.Minute)
		creates, deletes := w.driver.createCalls(), w.driver.deleteCalls()
		if len(creates) != 3 || len(deletes) != 1 || creates[1].at > deletes[0].at {
			t.Fatalf("CreateVolume %v, DeleteVolume %v", creates, deletes)
		}
		if creates[1].at < creates[0].at+create {
			t.Errorf("the second claim's call began at %s, during the first one's", creates[1].at)
		}
		if creates[2].at < deletes[0].at+del {
			t.Errorf("the second claim's call began at %s, while the volume was deleted from %s on", creates[2].at, deletes[0].at)
		}
		if pv := w.pv("pvc-uid"); pv == nil || pv.Spec.ClaimRef.UID != "uid-of-d" || w.driver.volumeCount() != 1 {
			t.Errorf("PersistentVolume %v, %d volumes", pv, w.driver.volumeCount())
		}
	})
}

// Two claims have one volume name, and no PersistentVolume can be saved for a while. The first claim gets the volume. The second gets an
// event, and a new volume when the name is free.
func TestTwoUnsavedPVsWithOneName(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Settings.VolumeNameUUIDLength = 3 }, func(t *testing.T, w *world) {
		begin := time.Now()
		w.api.failing(func(verb, resource, _ string) error {
			if verb == "create" && resource == "persistentvolumes" && time.Since(begin) < 10*time.Second {
				return errors.New("no connection")
			}
			return nil
		})
		claims := []*corev1.PersistentVolumeClaim{w.claim("c"), w.claim("d")}
		w.pass(time.Minute)
		pv := w.pv("pvc-uid")
		if pv == nil || len(w.events.having("Warning ProvisioningFailed", "in use", "pvc-uid")) != 1 {
			t.Fatalf("PersistentVolume %v, events %v", pv, w.events.having())
		}
		first, second := claims[0], claims[1]
		if pv.Spec.ClaimRef.UID != first.UID {
			first, second = second, first
		}
		if n := len(w.c.states.Where(provisioning.Outstanding)); n != 0 {
			t.Errorf("%d creates are outstanding", n)
		}
		w.remove(first)
		w.phase("pvc-uid", corev1.VolumeReleased)
		w.pass(10 * time.Minute)
		if got := w.pv("pvc-uid"); got == nil || got.Spec.ClaimRef.UID != second.UID {
			t.Errorf("the second claim got %v", got)
		}
	})
}

// bothWays translates StorageClasses and PersistentVolumes.
type bothWays struct{ oneWay }

func (bothWays) TranslateToInTree(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	pv = pv.DeepCopy()
	pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{GCEPersistentDisk: &corev1.GCEPersistentDiskVolumeSource{PDName: "disk"}}
	return pv, nil
}

// A rejected PersistentVolume is retried while its volume may be needed. If the claim is deleted and the reclaim policy is Delete, the
// volume is deleted: at once if the object is invalid, otherwise after a minute.
func TestRejectedPVOfDeletedClaim(t *testing.T) {
	resource := schema.GroupResource{Resource: "persistentvolumes"}
	invalid := apierrors.NewInvalid(schema.GroupKind{Kind: "PersistentVolume"}, "pvc-uid-of-c", nil)
	forbidden := apierrors.NewForbidden(resource, "pvc-uid-of-c", nil)
	webhook := &apierrors.StatusError{ErrStatus: metav1.Status{Status: metav1.StatusFailure, Code: 403, Message: `admission webhook "w" denied the request`}}
	t.Parallel()
	for name, tc := range map[string]struct {
		err     error
		class   func(*fixture.ClassBuilder)
		then    func(w *world) // before the claim goes
		atOnce  bool           // deleted when the next try is refused
		deleted bool           // deleted in the end
	}{
		"invalid":                    {err: invalid, atOnce: true, deleted: true},
		"forbidden":                  {err: forbidden, deleted: true},
		"denied by a webhook":        {err: webhook, deleted: true},
		"a bad request":              {err: apierrors.NewBadRequest("no"), deleted: true},
		"too large":                  {err: apierrors.NewRequestEntityTooLargeError("no"), deleted: true},
		"an expired token":           {err: apierrors.NewUnauthorized("expired")},
		"a proxy knows no such path": {err: apierrors.NewNotFound(resource, "")},
		"a conflict":                 {err: apierrors.NewConflict(resource, "pvc-uid-of-c", nil)},
		"the API server is overrun":  {err: apierrors.NewTooManyRequests("later", 1)},
		"the API server fails":       {err: apierrors.NewInternalError(errors.New("etcd"))},
		"invalid, and to be kept":    {err: invalid, class: func(b *fixture.ClassBuilder) { b.Policy(corev1.PersistentVolumeReclaimRetain) }},
		"forbidden, and to be kept":  {err: forbidden, class: func(b *fixture.ClassBuilder) { b.Policy(corev1.PersistentVolumeReclaimRetain) }},
		"invalid, and it is there":   {err: invalid, then: putPVOfC},
		"forbidden, and it is there": {err: forbidden, then: putPVOfC},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				class := fixture.Class("fast").UID("class-1").Provisioner(driverName)
				if tc.class != nil {
					tc.class(class)
				}
				w.put(class.Obj())
				w.api.failing(func(verb, resource, _ string) error {
					if verb == "create" && resource == "persistentvolumes" {
						return tc.err
					}
					return nil
				})
				claim := w.claim("c")
				w.pass(10 * time.Minute)
				if tc.then != nil {
					tc.then(w)
				}
				deleted := func() bool { return len(w.driver.deleteCalls()) > 0 }
				if deleted() || !w.recorded("c") {
					t.Fatalf("deleted %v, recorded %v while the claim is there", deleted(), w.recorded("c"))
				}
				w.remove(claim)
				w.pass(45 * time.Second) // tries are 30 s apart
				if deleted() != tc.atOnce {
					t.Errorf("deleted after the first try without the claim: %v", deleted())
				}
				w.pass(time.Hour)
				if deleted() != tc.deleted || tc.deleted == w.recorded("c") || tc.deleted != (w.driver.volumeCount() == 0) {
					t.Errorf("deleted in the end: %v, recorded %v", deleted(), w.recorded("c"))
				}
				w.calls(0)
			})
		})
	}
}

// A volume with Retain is kept whether its claim exists or not, so the retries need not read the claim.
func TestRejectedPVWithRetainDoesNotReadItsClaim(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.put(fixture.Class("fast").UID("class-1").Provisioner(driverName).Policy(corev1.PersistentVolumeReclaimRetain).Obj())
		var tries, reads atomic.Int32
		w.api.failing(func(verb, resource, name string) error {
			switch {
			case verb == "create" && resource == "persistentvolumes":
				tries.Add(1)
				return apierrors.NewInvalid(schema.GroupKind{Kind: "PersistentVolume"}, name, nil)
			case verb == "get" && resource == "persistentvolumeclaims" && tries.Load() > 0:
				reads.Add(1)
			}
			return nil
		})
		w.claim("c")
		w.pass(10 * time.Minute)
		if tries.Load() < 2 || reads.Load() != 0 {
			t.Errorf("%d tries and %d reads of the claim, want several and none", tries.Load(), reads.Load())
		}
	})
}

// putPVOfC stores the PersistentVolume of a request whose response was lost.
func putPVOfC(w *world) {
	w.put(fixture.PV("pvc-uid-of-c").ProvisionedBy(driverName).Handle("id-of-pvc-uid-of-c").BoundTo(w.live("c")).Phase(corev1.VolumeBound).Obj())
}

// A permission that is missing for a moment causes no loss of a volume.
func TestTemporarilyMissingPermission(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(func(verb, resource, name string) error {
			if verb == "create" && resource == "persistentvolumes" {
				return apierrors.NewForbidden(schema.GroupResource{Resource: resource}, name, nil)
			}
			return nil
		})
		claim := w.claim("c")
		w.pass(10 * time.Minute)
		w.remove(claim)
		w.pass(50 * time.Second)
		w.api.failing(nil)
		w.pass(time.Minute)
		if n := len(w.driver.deleteCalls()); n != 0 || w.pv("pvc-uid-of-c") == nil || w.live("c") != nil {
			t.Errorf("%d DeleteVolume calls, PersistentVolume %v, claim %v", n, w.pv("pvc-uid-of-c"), w.live("c"))
		}
	})
}

// The object has the in-tree name of the volume. The driver gets its own handle.
func TestRejectedInTreePV(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Settings.InTree, cfg.Translator = inTreeName, bothWays{} }, func(t *testing.T, w *world) {
		w.api.failing(func(verb, resource, name string) error {
			if verb == "create" && resource == "persistentvolumes" {
				return apierrors.NewInvalid(schema.GroupKind{Kind: "PersistentVolume"}, name, nil)
			}
			return nil
		})
		w.put(fixture.Class("legacy").UID("class-2").Provisioner(inTreeName).Obj())
		w.put(fixture.Claim("c").UID("uid-of-c").Class("legacy").For(inTreeName).Annotation(wellknown.AnnMigratedTo, driverName).Obj())
		w.pass(time.Minute)
		w.remove(w.live("c"))
		w.pass(time.Minute)
		if calls := w.driver.deleteCalls(); len(calls) != 1 || calls[0].id != "id-of-pvc-uid-of-c" {
			t.Errorf("DeleteVolume calls %v", calls)
		}
		if w.live("c") != nil {
			t.Error("the claim is still held")
		}
	})
}

// Only a response of the API server shows that the claim or the PersistentVolume does not exist. While a read fails, the volume of a
// rejected PersistentVolume is kept.
func TestFailedReadKeepsVolume(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		unreadable string // resource
		claim      func(w *world, claim *corev1.PersistentVolumeClaim)
		deleted    bool
	}{
		"the claim is there and cannot be read": {unreadable: "persistentvolumeclaims"},
		"the claim is there":                    {},
		"the claim is gone":                     {claim: func(w *world, claim *corev1.PersistentVolumeClaim) { w.remove(claim) }, deleted: true},
		"the claim is gone, and the PersistentVolume cannot be read": {
			unreadable: "persistentvolumes", claim: func(w *world, claim *corev1.PersistentVolumeClaim) { w.remove(claim) },
		},
		"another claim has the name": {claim: func(w *world, claim *corev1.PersistentVolumeClaim) {
			w.remove(claim)
			w.put(fixture.Claim("c").UID("another").For("other").Obj())
		}, deleted: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withoutRecords, func(t *testing.T, w *world) {
				w.api.failing(func(verb, resource, name string) error {
					switch {
					case verb == "create" && resource == "persistentvolumes":
						return apierrors.NewInvalid(schema.GroupKind{Kind: "PersistentVolume"}, name, nil)
					case verb == "get" && resource == tc.unreadable:
						return errors.New("no connection")
					}
					return nil
				})
				claim := w.claim("c")
				w.pass(time.Second)
				if tc.claim != nil {
					tc.claim(w, claim)
				}
				w.pass(10 * time.Minute)
				if deleted := len(w.driver.deleteCalls()) != 0; deleted != tc.deleted {
					t.Errorf("deleted: %v, want %v", deleted, tc.deleted)
				}
			})
		})
	}
}

func TestCreationIsLoggedAtTheDefaultVerbosity(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.verbosity = 0
		w.restart()
		w.claim("c")
		w.pass(0)

		if !w.inLog("Saved PersistentVolume", `PVC="default/c"`, "volumeHandle=") {
			t.Error("the log doesn't say which volume the claim has got")
		}
	})
}
