package deleter

import (
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

const day = 24 * time.Hour

func delayOfADay(s *kit.Setup) { s.Settings.DeleteDelay = day }

// releasedAgo returns a PersistentVolume that was released that long ago.
func releasedAgo(b *fixture.PVBuilder, ago time.Duration) *corev1.PersistentVolume {
	pv := b.Obj()
	pv.Status.LastPhaseTransitionTime = &metav1.Time{Time: time.Now().Add(-ago)}
	return pv
}

func (w *world) wantGauges(delayed, failing float64) {
	w.Helper()
	for name, want := range map[string]float64{"delayed": delayed, "failing": failing} {
		var got float64
		for _, sample := range w.samples(name) {
			got += sample.GetGauge().GetValue()
		}
		if got != want {
			w.Errorf("the gauge %s is %v, want %v", name, got, want)
		}
	}
}

func (w *world) wantCallsAt(want ...time.Duration) {
	w.Helper()
	var got []time.Duration
	for _, call := range w.driverCalls() {
		got = append(got, call.at.Round(time.Second)) // filling the caches takes a moment
	}
	if !slices.Equal(got, want) {
		w.Errorf("DeleteVolume calls at %v, want %v", got, want)
	}
}

func TestDelayCountsFromTheReleaseAndCostsNoRequest(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		untimed := released("untimed").Obj()
		untimed.Finalizers = nil
		old, recent := releasedAgo(released("old"), 20*time.Hour), releasedAgo(released("recent"), time.Minute)
		w.add(old, recent, untimed)
		w.start()
		w.wantOnePatchEach(old, recent, untimed) // the copies of the delay, and with one the finalizer of untimed
		w.client.ClearActions()
		w.pass(4*time.Hour - time.Second)
		if actions := w.client.Actions(); len(actions) != 0 {
			w.Errorf("requests during the wait: %v", actions)
		}
		w.wantGauges(3, 0)
		w.pass(day)
		w.wantCallsAt(4*time.Hour, day-time.Minute, day)
		w.wantGauges(0, 0)
		w.wantEvents(1, "Normal", "pv/recent", "ends the wait")
		w.wantEvents(1, "Normal", "pv/untimed", "ends the wait")
		w.wantEvents(2)
	})
}

func TestDelayFollowsTheClass(t *testing.T) {
	inWorld(t, func(w *world) {
		class := fixture.Class("c").Obj()
		metav1.SetMetaDataAnnotation(&class.ObjectMeta, wellknown.AnnDeleteDelay, "1w")
		classes := storagev1.SchemeGroupVersion.WithResource("storageclasses")
		w.add(class, releasedAgo(released("pv").Class("c").Annotation(wellknown.AnnDeleteDelay, "30h"), 0))
		w.start()
		w.pass(day)
		w.wantEvents(1+48, "Warning", "not a duration") // It is repeated every half hour.
		w.wantGauges(0, 1)

		class.Annotations[wellknown.AnnDeleteDelay] = "100h"
		w.check(w.client.Tracker().Update(classes, class, ""))
		w.pass(time.Hour)
		w.wantEvents(1, "Normal", "100h")
		w.wantGauges(1, 0)

		w.check(w.client.Tracker().Delete(classes, "", "c"))
		w.pass(day)
		w.add(fixture.Class("c").Obj()) // an operator program creates it again, without the annotation
		w.pass(3 * day)
		w.wantCallsAt(100 * time.Hour)
	})
}

func TestDelayedVolumeIsInUse(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.add(releasedAgo(released("due").Handle("h"), 2*day), released("waits").Handle("h").Obj())
		w.start()
		w.pass(day - time.Second)
		w.wantCalls(0)
		w.wantRequests(0, "get", "persistentvolumes")
		w.wantEvents(1, "Normal", "PersistentVolume waits, which waits for its delete delay")
		w.wantGauges(2, 0)
		w.pass(time.Second)
		w.wantPV("due", false)
		w.wantPV("waits", false)
		w.wantEvents(0, "Warning")
	})
}

// Data are often brought back with a second PersistentVolume, which may be gone before the delay ends.
func TestRetainingPVEndsTheDelayAndKeepsTheVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.add(releasedAgo(released("waits").Handle("h"), 0))
		w.start()
		w.add(released("keeps").Handle("h").Policy(corev1.PersistentVolumeReclaimRetain).Obj())
		w.remove("keeps")
		w.pass(2 * day)
		w.wantPV("waits", false)
		w.wantCalls(0)
	})
}

func TestDelayIsConfirmedWithTheAPIServer(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(releasedAgo(released("pv"), 0))
		w.fillAndFreeze()
		w.update(releasedAgo(released("pv").Annotation(wellknown.AnnDeleteDelay, "24h"), 0))
		w.start()
		w.pass(time.Hour)
		w.wantCalls(0)
		w.wantGauges(1, 0)
	})
}

func TestDelayIsAnnouncedIfEventsCannotBeListed(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.refuse("list", "events", errors.New("no"))
		w.add(releasedAgo(released("a"), 0), releasedAgo(released("b"), 0))
		w.start()
		w.wantEvents(2, "Delete delay")
		w.wantRequests(1, "list", "events")
	})
}

func TestDeletionFailsUntilItSucceeds(t *testing.T) {
	inWorld(t, func(w *world) {
		w.script(slices.Repeat([]reply{{code: codes.Internal}}, 13))
		w.add(released("pv").Obj())
		w.start()
		for range 12 {
			w.pass(10 * time.Minute)
			w.wantGauges(0, 1)
		}
		w.pass(time.Hour)
		w.wantGauges(0, 0)
	})
}

func TestDroppedFlagEndsNoWait(t *testing.T) {
	t.Parallel()
	for name, verbs := range map[string][]string{"with patch": nil, "with update": {"patch"}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = delayOfADay
				w.deny(verbs...)
				w.add(releasedAgo(released("pv"), 0))
				w.start()
				w.stop()
				w.configure = nil
				w.start()
				w.pass(2 * day)
				w.wantCallsAt(day)
				w.wantEvents(0, "deleted earlier")
			})
		})
	}
}

func TestDelayThatCannotBeRecordedSaysSo(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.deny("patch", "update")
		w.add(releasedAgo(released("pv"), 0))
		w.start()
		w.wantEvents(1, "Delete delay", "deleted earlier if the annotation or the flag is removed")
	})
}

func TestRestoredClaimHoldsItsVolume(t *testing.T) {
	t.Parallel()
	for name, configure := range map[string]func(*kit.Setup){"with a delay": delayOfADay, "without": nil} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = configure
				w.add(releasedAgo(released("pv"), 0), fixture.Claim("pv").UID("restored").For(driverName).Bound("pv").Obj())
				w.start()
				w.wantEvents(1, "Normal VolumeDelete", "kubectl patch pv pv ")
				w.pass(2 * day)
				w.wantCalls(0)
				w.wantEvents(1+96, "kubectl patch") // It is repeated every half hour.
				w.check(w.client.CoreV1().PersistentVolumeClaims("default").Delete(w.Context(), "pv", metav1.DeleteOptions{}))
				w.pass(0)
				w.wantCalls(1)
			})
		})
	}
}

func TestDelayIsAnnouncedOnceIfTheClassIsHandledFirst(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pvHandlerLag = time.Second
		w.add(delayingClass("1h"), released("pv").Class("c").Obj())
		w.start()
		w.pass(time.Minute)

		w.wantEvents(1, "Delete delay")
	})
}
