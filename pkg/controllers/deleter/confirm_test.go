package deleter

import (
	"errors"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const retain = corev1.PersistentVolumeReclaimRetain

// twin returns a bound PersistentVolume with the volume of released("pv").
// twin has the volume of "pv". Its class is another, so it does not take the volume over.
func twin() *fixture.PVBuilder {
	return released("twin").Class("static").Handle("handle-pv").Phase(corev1.VolumeBound)
}

// A tool moves a volume to another claim, while the phase still says Released.
func TestReboundVolumeIsKept(t *testing.T) {
	t.Parallel()
	claim := fixture.Claim("new").UID("new").Obj()
	cleared := released("pv").Obj()
	cleared.Spec.ClaimRef = nil
	for name, rebound := range map[string]*corev1.PersistentVolume{
		"no claimRef":    cleared,
		"no UID":         released("pv").BoundTo(fixture.Claim("new").UID("").Obj()).Obj(),
		"a living claim": released("pv").BoundTo(claim).Obj(),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(released("pv").Policy(retain).Obj(), claim)
				w.start()
				w.update(rebound)
				w.pass(time.Minute)
				w.wantCalls(0)
				w.wantPV("pv", true)
			})
		})
		t.Run(name+", not cached yet", func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(released("pv").Obj())
				w.fillAndFreeze()
				w.add(claim)
				w.update(rebound)
				w.start()
				w.wantCalls(0)
				w.wantPV("pv", true)
			})
		})
	}
}

func TestClaimIsReadFromTheAPIServer(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pv, claimUID, boundTo string
		calls                 int
	}{
		"it exists":                             {"pvc-c", "c", "", 0},
		"it is bound to the volume":             {"pvc-c", "c", "pvc-c", 0},
		"another claim has its name":            {"pvc-c", "d", "", 1},
		"it got another volume during the call": {"pvc-c", "c", "other", 1},
		"a tool chose a claim that is bound":    {"pvc-former", "c", "other", 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(released(tc.pv).BoundTo(fixture.Claim("c").UID("c").Obj()).Obj())
				w.fillAndFreeze()
				claim := fixture.Claim("c").UID(tc.claimUID).Obj()
				claim.Spec.VolumeName = tc.boundTo
				w.add(claim)
				w.start()
				w.pass(time.Minute)
				w.wantCalls(tc.calls)
				w.wantEvents(1-tc.calls, "Normal VolumeDelete", "PVC default/c")

				w.check(w.client.CoreV1().PersistentVolumeClaims("default").Delete(w.Context(), "c", metav1.DeleteOptions{}))
				w.pass(5 * time.Minute)
				w.wantCalls(1)
			})
		})
	}
}

func TestClaimIsListedWithoutTheRightToGetIt(t *testing.T) {
	inWorld(t, func(w *world) {
		const claims = "persistentvolumeclaims"
		claim := fixture.Claim("c").UID("c").Obj()
		w.refuse("get", claims, apierrors.NewForbidden(corev1.Resource(claims), "c", errors.New("no rule")))
		w.add(released("pvc-c").BoundTo(claim).Obj())
		w.fillAndFreeze()
		w.add(claim)
		w.start()
		w.pass(time.Minute)
		w.wantCalls(0)

		accept := w.refuse("list", claims, errors.New("no connection"))
		w.check(w.client.CoreV1().PersistentVolumeClaims("default").Delete(w.Context(), "c", metav1.DeleteOptions{}))
		w.pass(5 * time.Minute)
		w.wantCalls(0)

		accept()
		w.pass(10 * time.Minute)
		w.wantCalls(1)
	})
}

func TestFailedReadDeletesNothing(t *testing.T) {
	t.Parallel()
	for _, resource := range []string{"persistentvolumes", "persistentvolumeclaims"} {
		t.Run(resource, func(t *testing.T) {
			inWorld(t, func(w *world) {
				accept := w.refuse("get", resource, errors.New("no connection"))
				w.add(released("pv").Obj())
				w.start()
				w.wantCalls(0)
				w.wantEvents(1, "Warning VolumeFailedDelete", "no connection")
				accept()
				w.pass(time.Minute)
				w.wantCalls(1)
			})
		})
	}
}

func TestRequestsOfABacklog(t *testing.T) {
	t.Parallel()
	for takeover, lists := range map[bool]int{true: 1, false: 0} {
		t.Run(fmt.Sprint("takeover ", takeover), func(t *testing.T) {
			inWorld(t, func(w *world) {
				const volumes = 30
				for i := range volumes {
					w.add(released(fmt.Sprint("pv-", i)).Obj())
				}
				w.takeover = takeover
				w.start()
				w.wantCalls(volumes)
				w.wantRequests(volumes, "get", "persistentvolumes")
				w.wantRequests(volumes, "get", "persistentvolumeclaims")
				w.wantRequests(lists, "list", "persistentvolumes")
				w.wantRequests(lists, "list", "volumeattachments")
			})
		})
	}
}

// What only the list of the takeover shows holds a deletion back, but not longer than it exists.
func TestListedObjectsAreReadAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.takeover = true
		w.add(released("pv").Obj())
		w.fillAndFreeze()
		w.add(twin().Obj(), fixture.Attachment("va", driverName, "pv", "node-1"))
		w.start()
		w.wantEvents(1, "PersistentVolume twin")
		w.remove("twin")
		w.pass(time.Minute)
		w.wantEvents(1, "node-1")
		w.wantCalls(0)
		w.check(w.client.StorageV1().VolumeAttachments().Delete(w.Context(), "va", metav1.DeleteOptions{}))
		w.pass(5 * time.Minute)
		w.wantCalls(1)
	})
}

func TestRetainedTwinKeepsTheVolume(t *testing.T) {
	t.Parallel()
	for name, retained := range map[string]func(w *world){
		"from the start": func(w *world) {
			w.add(twin().Policy(retain).Obj(), fixture.Attachment("va", driverName, "pv", "node-1"))
			w.start()
		},
		"for a moment, during a long backoff": func(w *world) {
			w.add(twin().Obj())
			w.start()
			w.pass(10 * time.Minute)
			w.update(twin().Policy(retain).Obj())
		},
		"and the first removal fails": func(w *world) {
			accept := w.refuse("delete", "persistentvolumes", errors.New("no connection"))
			w.add(twin().Obj())
			w.start()
			kept := twin().Policy(retain).Obj()
			kept.Finalizers = nil // their removal would cause a second attempt
			w.update(kept)
			w.wantEvents(1, "Warning VolumeFailedDelete the volume is kept", "no connection")
			accept()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(released("pv").Obj())
				retained(w)
				w.remove("twin")
				w.pass(time.Hour)
				w.wantCalls(0)
				w.wantPV("pv", false)
				w.wantEvents(1, "Normal VolumeKept", "PersistentVolume twin")
			})
		})
	}
}

func TestOutdatedCacheRemovesNoTwin(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(w *world){
		"the retained one is gone":  func(w *world) { w.remove("twin") },
		"the released one is bound": func(w *world) { w.update(released("pv").Phase(corev1.VolumeBound).Obj()) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(released("pv").Obj(), twin().Policy(retain).Obj())
				w.fillAndFreeze()
				change(w)
				w.start()
				w.wantPV("pv", true)
				w.wantEvents(0, "VolumeKept")
			})
		})
	}
}

func TestReboundTwinHoldsTheVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		claim := fixture.Claim("new").UID("new").Obj()
		w.add(claim, released("pv").Obj(), twin().Phase(corev1.VolumeReleased).BoundTo(claim).Obj())
		w.start()
		w.wantCalls(0)
	})
}

func TestAttachmentsWithoutPublishCapability(t *testing.T) {
	inWorld(t, func(w *world) {
		forbidden := apierrors.NewForbidden(storagev1.Resource("volumeattachments"), "", errors.New("no rule"))
		grant := w.refuse("list", "volumeattachments", forbidden)
		w.add(released("unchecked").Obj(), fixture.Attachment("va", driverName, "pv", "node-1"))
		w.start()
		w.wantPV("unchecked", false)

		grant()
		w.pass(2 * time.Minute)
		w.add(released("pv").Obj())
		w.pass(time.Minute)
		w.wantCalls(1)
		w.wantEvents(1, "Normal VolumeDelete", "node-1")
		w.check(w.client.StorageV1().VolumeAttachments().Delete(w.Context(), "va", metav1.DeleteOptions{}))
		w.pass(0)
		w.wantCalls(2)
	})
}

// Only a missing right turns the check off.
func TestUnreadableAttachmentsDeleteNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.refuse("list", "volumeattachments", errors.New("no connection"))
		w.add(released("pv").Obj())
		w.start()
		w.wantCalls(0)
		w.wantEvents(1, "Warning VolumeFailedDelete", "VolumeAttachments", "no connection")
	})
}
