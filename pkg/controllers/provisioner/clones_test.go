package provisioner

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// loseSource removes the claim "src" as if another sidecar had taken its finalizer, and releases its volume.
func (w *world) loseSource() {
	w.api.vanish(keyOf(w.live("src")))
	pv := w.pv("pv-of-src")
	pv.Status.Phase, pv.Status.LastPhaseTransitionTime = corev1.VolumeReleased, new(metav1.Now())
	w.put(pv)
}

func (w *world) beginEndlessClone() {
	w.driver.answers(always(aborted)...)
	w.origin("src")
	w.clone("c", "src")
	w.pass(0)
}

func TestCloneHoldsTheVolumeOfItsSource(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.beginEndlessClone()
		w.loseSource()
		meanwhile()
		w.pass(time.Hour)
		if len(w.driver.deleteCalls()) != 0 || len(w.events.having("Normal VolumeDelete", "cloned for PVC default/c")) != 1 {
			t.Errorf("deleted %v, events %v", w.driver.deleteCalls(), w.events.having("VolumeDelete"))
		}
		w.driver.answers()
		if w.pass(6 * time.Minute); w.pv(pvOfC) == nil || w.pv("pv-of-src") != nil {
			t.Errorf("the clone is %v, and its source %v", w.pv(pvOfC), w.pv("pv-of-src"))
		}
	})
}

func TestOrphanedCloneHoldsTheVolumeForALimitedTime(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.beginEndlessClone()
		w.remove(w.live("c"))
		w.loseSource()
		w.pass(time.Minute)
		meanwhile()
		w.pass(time.Hour)
		if calls := w.driver.deleteCalls(); len(calls) != 1 || calls[0].at.Round(5*time.Second) != w.cfg.RetryMax {
			t.Errorf("deleted %v", calls)
		}
	})
}

func TestCloneOfANamesakeHoldsNoVolume(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.beginEndlessClone()
		earlier := fixture.Claim("src").UID("earlier").Obj()
		w.put(fixture.PV("earlier").ProvisionedBy(driverName).BoundTo(earlier).Phase(corev1.VolumeReleased).Obj())
		if w.pass(0); w.pv("earlier") != nil {
			t.Errorf("events %v", w.events.having("VolumeDelete"))
		}
	})
}

// Also without --operation-leases, an earlier process may have recorded a clone.
func TestNoDeletionBeforeTheRecordsAreRead(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.beginEndlessClone()
		w.die()
		w.loseSource()
		w.cfg.Operations.ReadOnly = true
		w.api.failing(func(_, resource, _ string) error {
			if resource == "leases" {
				return errors.New("no connection")
			}
			return nil
		})
		w.start()
		w.pass(10 * time.Second)
		w.api.failing(nil)
		if w.pass(time.Minute); len(w.driver.deleteCalls()) != 0 || len(w.events.having("cloned for PVC")) != 1 {
			t.Errorf("deleted %v, events %v", w.driver.deleteCalls(), w.events.having("VolumeDelete"))
		}
	})
}
