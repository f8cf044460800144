package deleter

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

var (
	errConflict = apierrors.NewConflict(pvResource.GroupResource(), "pv", errors.New("it has changed"))
	errWebhook  = apierrors.NewForbidden(pvResource.GroupResource(), "pv", errors.New("a webhook denied the request"))
	errPolicy   = apierrors.NewBadRequest("a policy allows no new annotations")
)

func TestOnlyAVolumeThatCanBeReboundIsMarked(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		annotation, value string
		mark              string
	}{
		"a plain class": {"other", "true", ""},
		"rebind":        {wellknown.AnnRebind, "true", "claim-pv"},
		"no rebind":     {wellknown.AnnRebind, "false", ""},
		"a delay":       {wellknown.AnnDeleteDelay, "1s", "claim-pv"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(fixture.Class("c").Provisioner(driverName).Annotation(tc.annotation, tc.value).Obj(), released("pv").Class("c").Obj())
				w.answer = func(string) error {
					if got := w.pv("pv").Annotations[wellknown.AnnDeletionBegun]; got != tc.mark {
						w.Errorf("during DeleteVolume the mark is %q, want %q", got, tc.mark)
					}
					return nil
				}
				w.start()
				w.pass(time.Minute)
				w.wantCalls(1)
			})
		})
	}
}

func TestNoDeletionWhileTheMarkCannotBeWritten(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		err   error
		warns bool
	}{
		"a conflict":      {errConflict, false},
		"a policy":        {errPolicy, true},
		"a webhook's 403": {errWebhook, true},
		"another error":   {errors.New("no connection"), true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				accept := w.refuse("patch", "persistentvolumes", tc.err)
				w.add(fixture.Class("c").Provisioner(driverName).Annotation(wellknown.AnnRebind, "true").Obj(), released("pv").Class("c").Obj())
				w.start()
				w.pass(time.Minute)
				w.wantCalls(0)
				if warnings := w.eventsWith("Warning"); len(warnings) > 0 != tc.warns {
					w.Errorf("warnings: %q", warnings)
				}
				accept()
				w.pass(5 * time.Minute)
				w.wantCalls(1)
			})
		})
	}
}

func TestPolicyAgainstTheMarkStopsNoDeletionWithoutRebinding(t *testing.T) {
	inWorld(t, func(w *world) {
		w.refuse("patch", "persistentvolumes", errPolicy)
		w.add(fixture.Class("c").Provisioner(driverName).Annotation(wellknown.AnnDeleteDelay, "1s").Obj(), released("pv").Class("c").Obj())
		w.start()
		w.pass(time.Minute)
		w.wantCalls(1)
	})
}

// Another process gives the volume to a claim just before this one removes the PersistentVolume.
func TestHandOverRemovesOnlyTheVersionThatWasJudged(t *testing.T) {
	inWorld(t, func(w *world) {
		judged, rebound := inDirectory(released("pv")), inDirectory(released("pv").Phase(corev1.VolumeBound))
		w.client.PrependReactor("delete", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			err := w.client.Tracker().Update(pvResource, rebound, "")
			return err != nil, nil, err
		})
		w.add(judged, inDirectory(released("neighbor").Phase(corev1.VolumeBound)))
		w.start()
		w.pass(time.Minute)
		w.wantRequests(1, "delete", "persistentvolumes")
		if pv := w.pv("pv"); pv == nil || pv.DeletionTimestamp != nil {
			w.Errorf("the PersistentVolume of the claim is removed: %v", pv)
		}
		w.wantEvents(0)
	})
}

func delayingClass(delay string) *storagev1.StorageClass {
	return fixture.Class("c").Provisioner(driverName).Annotation(wellknown.AnnDeleteDelay, delay).Obj()
}

func TestMissingPermissionForTheMarkStopsNoDeletion(t *testing.T) {
	inWorld(t, func(w *world) {
		w.deny("patch")
		w.add(fixture.Class("c").Provisioner(driverName).Annotation(wellknown.AnnRebind, "true").Obj(), released("pv").Class("c").Obj())
		w.start()
		w.wantCalls(1)
	})
}

func TestRefusedDelayAnnotationBlamesNoPermission(t *testing.T) {
	t.Parallel()
	for name, err := range map[string]error{"403": errWebhook, "400": errPolicy} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.refuse("patch", "persistentvolumes", err)
				w.add(delayingClass("1h"), released("pv").Class("c").Obj())
				w.start()
				w.pass(time.Minute)

				w.wantEvents(1, "Delete delay", err.Error())
				w.wantEvents(0, "permission")
			})
		})
	}
}

// onMark lets react respond to the patch with the mark. apply sends that to the API server.
func (w *world) onMark(react func(apply func() runtime.Object) (response runtime.Object)) {
	w.client.PrependReactor("patch", "persistentvolumes", func(action clienttesting.Action) (bool, runtime.Object, error) {
		if !strings.Contains(string(action.(clienttesting.PatchAction).GetPatch()), wellknown.AnnDeletionBegun) {
			return false, nil, nil
		}
		response := react(func() runtime.Object {
			_, marked, err := w.client.React(action)
			w.check(err)
			return marked
		})
		return true, response, nil
	})
}

func TestCachesHaveTheLastWordAfterTheMark(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change    func(*corev1.PersistentVolume)
		wantCalls int
	}{
		"Retain": {func(pv *corev1.PersistentVolume) {
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		}, 0},
		"no claimRef":         {func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef = nil }, 0},
		"the mark is removed": {func(pv *corev1.PersistentVolume) { delete(pv.Annotations, wellknown.AnnDeletionBegun) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.onMark(func(apply func() runtime.Object) runtime.Object {
					marked := apply()
					pv := w.pv("pv")
					tc.change(pv)
					w.check(w.client.Tracker().Update(pvResource, pv, ""))

					w.client.Unlock() // The clientset's lock would stop the simulated clock.
					defer w.client.Lock()
					time.Sleep(time.Millisecond)
					return marked
				})
				w.add(delayingClass("1s"), released("pv").Class("c").Obj())
				w.start()
				w.pass(time.Minute)
				w.wantCalls(tc.wantCalls)
			})
		})
	}
}

func TestWebhookThatRemovesTheMarkStopsNoDeletion(t *testing.T) {
	inWorld(t, func(w *world) {
		w.onMark(func(func() runtime.Object) runtime.Object { return w.pv("pv") })
		w.add(delayingClass("1s"), released("pv").Class("c").Obj())
		w.start()
		w.pass(time.Second)
		w.wantCalls(1)
	})
}

func TestMarkedDeletionWaitsForALaggingWatch(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		lag                   time.Duration
		isImported            bool
		wantCalls, wantEvents int
	}{
		"a short lag":                {lag: time.Second, wantCalls: 1},
		"a long lag":                 {lag: 10 * time.Minute, wantCalls: 1, wantEvents: 1},
		"a short one hides the twin": {lag: time.Second, isImported: true},
		"a long one hides the twin":  {lag: 10 * time.Minute, isImported: true, wantEvents: 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				events := watch.NewRaceFreeFake()
				w.client.PrependWatchReactor("persistentvolumes", clienttesting.DefaultWatchReactor(events, nil))
				w.add(delayingClass("1m"), released("pv").Handle("disk").Class("c").Obj())
				w.start()
				if tc.isImported {
					w.add(fixture.PV("static").Driver(driverName).Handle("disk").Policy(corev1.PersistentVolumeReclaimRetain).Obj())
				}
				w.pass(time.Minute + tc.lag)
				if calls := w.called(); len(calls) > 0 {
					w.Fatalf("%v is deleted before the cache shows the mark", calls)
				}

				if tc.isImported {
					events.Add(w.pv("static"))
				}
				events.Modify(w.pv("pv"))
				w.pass(0)
				w.wantCalls(tc.wantCalls)
				w.wantPV("pv", false)
				w.wantEvents(tc.wantEvents, "has caught up")
			})
		})
	}
}

// A watch that has stalled delivers the mark before the later changes. Meanwhile, another active
// sidecar has finished the deletion, and may have given the directory to a new PVC.
func TestPVIsReadAgainAfterAWaitForTheMark(t *testing.T) {
	inWorld(t, func(w *world) {
		events := watch.NewRaceFreeFake()
		w.client.PrependWatchReactor("persistentvolumes", clienttesting.DefaultWatchReactor(events, nil))
		w.add(delayingClass("1m"), released("pv").Class("c").Obj())
		w.start()
		w.pass(time.Minute + 300*time.Millisecond)

		marked := w.pv("pv")
		if marked.Annotations[wellknown.AnnDeletionBegun] == "" {
			w.Fatal("the PV has no mark")
		}
		w.remove("pv")
		events.Modify(marked)
		w.pass(time.Minute)
		w.wantCalls(0)
	})
}

// Another process gives the volume to a PVC after this one has read the PV. The cache shows that
// change, but the verdict is about the version before it.
func TestOnlyTheVersionThatWasJudgedIsMarked(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(delayingClass("1h"), released("pv").Class("c").Obj())
		w.start()
		judged := &liveObjects{pv: w.pv("pv")}
		rebound := w.pv("pv")
		rebound.Spec.ClaimRef.UID = "recreated"
		w.update(rebound)

		if _, err := w.controller.markDeletion(w.Context(), judged); !errors.Is(err, errOtherVersion) {
			w.Errorf("got the error %v, want %v", err, errOtherVersion)
		}
		if mark := w.pv("pv").Annotations[wellknown.AnnDeletionBegun]; mark != "" {
			w.Errorf("the rebound PV has the mark %q", mark)
		}
	})
}
