package provisioner

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

func mountedWith(options ...string) func(*storagev1.StorageClass) {
	return func(class *storagev1.StorageClass) { class.MountOptions = options }
}

// rejectPV leaves claim c with a volume whose PersistentVolume a policy keeps rejecting.
func (w *world) rejectPV() {
	w.recreateClass(mountedWith("nolock"))
	w.api.failing(refuseWrites("persistentvolumes"))
	w.claim("c")
	w.pass(time.Minute)
}

// correctClass recreates the class, and lets the API server accept the PersistentVolumes that follow.
func (w *world) correctClass(edit func(*storagev1.StorageClass)) {
	w.recreateClass(edit)
	w.api.failing(nil)
	w.pass(5 * time.Second)
}

func TestRejectedPVFollowsCorrectedClass(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.rejectPV()
		meanwhile()
		w.pass(time.Minute)
		w.correctClass(mountedWith())
		if pv := w.pv(pvOfC); pv == nil || len(pv.Spec.MountOptions) > 0 {
			t.Errorf("want a PersistentVolume without mount options, got %v", pv)
		}
		if w.driver.volumeCount() != 1 || len(w.driver.deleteCalls()) != 0 {
			t.Errorf("%d volumes, deleted: %v", w.driver.volumeCount(), w.driver.deleteCalls())
		}
	})
}

func TestRejectedPVConflictsWithCorrectedClass(t *testing.T) {
	inBothProcesses(t, nil, func(t *testing.T, w *world, meanwhile func()) {
		w.rejectPV()
		w.driver.answers(always(exists)...)
		w.correctClass(corrected)
		meanwhile()
		w.pass(time.Hour)
		if !w.recorded("c") || len(w.events.having("change of its class.", "AlreadyExists")) == 0 {
			t.Fatalf("recorded: %t, events: %v", w.recorded("c"), w.events.having())
		}

		w.remove(w.live("c"))
		w.pass(time.Hour)
		if w.leaseOf("c") != nil || len(w.events.having("may have a volume", "Its operation has ended")) != 1 {
			t.Errorf("Lease %v, events %v", w.leaseOf("c"), w.events.having())
		}
	})
}

// A driver that looks for the name only in the requested pool creates a volume for each class.
func TestRejectedPVIsReportedForEachNewRequest(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.rejectPV()
		for i, pool := range []string{"second", "third"} {
			w.driver.answers(answer{edit: func(v *csi.Volume) { v.VolumeId = pool }})
			w.recreateClass(func(class *storagev1.StorageClass) { class.Parameters = map[string]string{"pool": pool} })
			w.pass(time.Minute)
			w.reports(provisioning.ReportReplaced, i+1)
		}
		w.calls(0, 61, 121)
	})
}

func TestRejectedPVIsReportedAfterGracefulRestart(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.rejectPV()
		w.term(time.Minute)
		w.correctClass(corrected)
		w.start()
		w.pass(time.Minute)
		w.reports(provisioning.ReportReplaced, 1)
	})
}

// Only the unsaved PersistentVolume has the handle, so it is kept unless a new request can help.
func TestRejectedPVIsKept(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*world){
		"the same class again": func(w *world) { w.recreateClass(mountedWith("nolock")) },
		"a deleted class":      func(w *world) { w.remove(w.api.Class("fast")) },
		"an invalid class": func(w *world) {
			w.recreateClass(func(c *storagev1.StorageClass) { c.Parameters = map[string]string{"csi.storage.k8s.io/typo": ""} })
		},
		"a deleted PVC": func(w *world) {
			w.terminate("c")
			w.pass(0)
			w.recreateClass(corrected)
		},
		"an outage": func(w *world) {
			w.api.failing(refuseNewPVs)
			w.recreateClass(corrected)
		},
		"another process's PV": func(w *world) {
			w.put(fixture.PV(pvOfC).ProvisionedBy(driverName).Handle("another").BoundTo(w.live("c")).Obj())
			w.recreateClass(corrected)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.rejectPV()
				change(w)
				w.pass(45 * time.Second)
				w.calls(0)
				state := w.c.states.get("uid-of-c")
				if _, unsaved := state.(provisioning.Unsaved); !unsaved {
					t.Errorf("the state is %T", state)
				}
			})
		})
	}
}
