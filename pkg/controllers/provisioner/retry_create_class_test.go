package provisioner

import (
	"testing"
	"time"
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

func TestClaimWithoutItsClassLeaksNothing(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.loseClassDuringOutage(meanwhile)
		w.remove(w.live("c"))
		w.pass(w.cfg.RetryMax)
		if w.releaseAndWait(); w.driver.volumeCount() != 0 {
			t.Error("the volume is left")
		}
	})
}
