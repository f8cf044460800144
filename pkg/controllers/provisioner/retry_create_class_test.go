package provisioner

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// loseClassDuringOutage deletes the class of the claim "c" after a call that has created its volume.
func (w *world) loseClassDuringOutage(meanwhile func()) {
	w.driver.answers(madeInBad)
	w.claim("c")
	w.pass(100 * time.Millisecond)
	w.remove(w.api.Class("fast"))
	meanwhile()
	w.pass(time.Hour)
	w.calls(0)
	if len(w.events.having("Warning", `StorageClass "fast" does not exist`)) == 0 {
		w.Errorf("events %q", w.events.having())
	}
}

func TestClaimWaitsForItsDeletedClass(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.loseClassDuringOutage(meanwhile)
		w.put(plainClass().Obj())
		if w.pass(time.Second); w.pv(pvOfC) == nil || w.driver.volumeCount() != 1 {
			t.Errorf("PersistentVolume %v, %d volumes", w.pv(pvOfC), w.driver.volumeCount())
		}
	})
}

// expectKeptWithoutARepeat checks that the volume of "c" stays, although the driver would now return it.
func (w *world) expectKeptWithoutARepeat() {
	w.Helper()
	calls := w.driver.at()
	w.driver.answers()
	w.pass(w.cfg.RetryMax)
	w.releaseAndWait()

	w.calls(calls...)
	w.wantVolumes(1)
	w.reports(provisioning.ReportExpired, 1)
	w.wantTold(1, "Look for it", "its StorageClass was deleted")
	if w.leaseOf("c") != nil {
		w.Error("the operation has not ended")
	}
}

// expectCleanedUp lets the driver return the volume of "c", and checks that it is then deleted.
func (w *world) expectCleanedUp() {
	w.Helper()
	w.driver.answers()
	w.pass(w.cfg.RetryMax)
	w.releaseAndWait()

	w.wantVolumes(0)
	w.reports(provisioning.ReportExpired, 0)
}

// failForAnHour gives "c" a volume and an open operation, whose next retry is minutes away.
func (w *world) failForAnHour() {
	w.driver.answers(always(timedOut)...)
	w.claim("c")
	w.pass(time.Hour)
	for calls := len(w.driver.at()); len(w.driver.at()) == calls; {
		w.pass(time.Second)
	}
}

// settlingTime is three timeouts of a call.
const settlingTime = 30 * time.Second

func TestClaimThatHasWaitedForItsClassKeepsTheVolume(t *testing.T) {
	t.Parallel()
	for name, orphan := range map[string]func(*world){
		"deleted": func(w *world) { w.remove(w.live("c")) },
		"bound elsewhere": func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeName = "static" })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothProcesses(t, nil, func(_ *testing.T, w *world, meanwhile func()) {
				w.loseClassDuringOutage(meanwhile)
				orphan(w)
				w.expectKeptWithoutARepeat()
			})
		})
	}
}

func TestWaitForAClassCountsFromItsDeletion(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.failForAnHour()
		w.remove(w.api.Class("fast"))
		w.pass(settlingTime)
		w.remove(w.live("c"))
		w.expectKeptWithoutARepeat()
	})
}

func TestWaitForAClassCountsWithoutANode(t *testing.T) {
	inWorld(t, (&zones{}).use, func(_ *testing.T, w *world) {
		w.driver.answers(timedOut)
		w.claimOn("a")
		w.change("c", func(claim *corev1.PersistentVolumeClaim) { delete(claim.Annotations, wellknown.AnnSelectedNode) })
		w.remove(w.api.Class("fast"))
		w.pass(time.Hour)
		w.remove(w.live("c"))
		w.expectKeptWithoutARepeat()
	})
}

// The outage goes on, so the class is missing for much longer than the claim has waited for it.
func TestClassAndClaimThatGoTogetherLeakNothing(t *testing.T) {
	t.Parallel()
	for _, gap := range []time.Duration{0, settlingTime - time.Second} {
		t.Run(gap.String(), func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.failForAnHour()
				w.remove(w.api.Class("fast"))
				w.pass(gap)
				w.remove(w.live("c"))
				w.pass(time.Hour)
				w.expectCleanedUp()
			})
		})
	}
}

func TestReturnOfTheClassEndsTheWait(t *testing.T) {
	t.Parallel()
	for name, afterReturn := range map[string]func(*world){
		"the claim goes at once": func(*world) {},
		"the claim goes later":   func(w *world) { w.pass(time.Minute) },
		"both go together":       func(w *world) { w.pass(time.Minute); w.remove(w.api.Class("fast")) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.loseClassDuringOutage(func() {})
				w.driver.answers(always(timedOut)...)
				w.put(plainClass().Obj())
				afterReturn(w)
				w.remove(w.live("c"))
				w.pass(time.Minute)
				w.expectCleanedUp()
			})
		})
	}
}

func TestOtherClassOfThatNameDoesNotEndTheWait(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.failForAnHour()
		w.remove(w.api.Class("fast"))
		w.pass(time.Hour)
		w.put(plainClass().Parameter("type", "right").Obj())
		w.remove(w.live("c"))
		w.expectKeptWithoutARepeat()
	})
}
