package provisioner

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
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

// conflict leaves claim c with a rejected PersistentVolume, whose corrected class the driver has refused.
func (w *world) conflict(refusal answer) {
	w.rejectPV()
	w.driver.answers(always(refusal)...)
	w.recreateClass(corrected)
	w.pass(10 * time.Minute)
	w.calls(0, 61)
}

func TestRejectedPVIsSavedIfTheDriverRefusesTheCorrectedClass(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.AlreadyExists, codes.InvalidArgument} {
		t.Run(code.String(), func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.conflict(answer{code: code})
				if len(w.events.having("Allow that PersistentVolume, or recreate the PVC", "removed the volume or corrected the Secret", code.String())) != 1 {
					t.Errorf("no event has the way out: %v", w.events.having())
				}

				w.api.failing(nil)
				w.pass(time.Minute)
				if pv := w.pv(pvOfC); pv == nil || pv.Spec.CSI.VolumeHandle != "id-of-"+pvOfC {
					t.Errorf("the PersistentVolume is %v", pv)
				}
			})
		})
	}
}

func TestVolumeOfRejectedPVIsDeletedWithItsClaim(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]func(*world){
		"after AlreadyExists": func(w *world) { w.conflict(exists) },
		"during a final error": func(w *world) {
			w.rejectPV()
			w.driver.answers(always(final)...)
			w.recreateClass(corrected)
			w.pass(time.Minute)
		},
		"after a restart, which finds the earlier request": func(w *world) {
			w.conflict(exists)
			w.die()
			w.remove(w.live("c"))
			w.driver.answers()
			w.start()
			w.pass(time.Minute)
			if parameters := w.lastRequest().GetParameters(); len(parameters) > 0 {
				w.Errorf("the replay has the parameters %v", parameters)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				before(w)
				if claim := w.live("c"); claim != nil {
					w.remove(claim)
				}
				w.pass(time.Hour)
				if w.driver.volumeCount() != 0 || w.leaseOf("c") != nil {
					t.Errorf("%d volumes, Lease %v, events %v", w.driver.volumeCount(), w.leaseOf("c"), w.events.having())
				}
			})
		})
	}
}

func TestRejectedPVWaitsForACallThatMayBeRunning(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.rejectPV()
		w.driver.answers(append([]answer{timedOut}, always(exists)...)...)
		w.correctClass(corrected)
		if w.pass(20 * time.Second); w.pv(pvOfC) != nil {
			t.Error("saved before the call has settled")
		}
		if w.pass(2 * time.Minute); w.pv(pvOfC) == nil {
			t.Error("not saved after the call has settled")
		}
	})
}

func TestRejectedPVFollowsASecondCorrection(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.conflict(exists)
		w.driver.answers()
		w.recreateClass(func(class *storagev1.StorageClass) { class.Parameters, class.MountOptions = nil, nil })
		w.pass(time.Minute)
		w.api.failing(nil)
		w.pass(time.Minute)
		if pv := w.pv(pvOfC); pv == nil || len(pv.Spec.MountOptions) > 0 {
			t.Errorf("want a PersistentVolume without mount options, got %v", pv)
		}
	})
}

func TestDirectoryOfRejectedPVIsKeptWhileItsOperationIsOpen(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.driver.answers(append([]answer{inTeamDirectory("c", 0)}, always(final)...)...)
		w.rejectPV()
		w.recreateClass(corrected)
		w.pass(time.Minute)

		w.api.failing(nil)
		w.neighbour(corev1.VolumeReleased)
		w.pass(10 * time.Minute)
		if calls := w.driver.deleteCalls(); len(calls) > 0 {
			t.Errorf("the directory was deleted: %v", calls)
		}
	})
}

// No Lease has the handle, so a restart loses it.
func TestRejectedPVConflictsWithCorrectedClass(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.rejectPV()
		w.driver.answers(always(exists)...)
		w.die()
		w.correctClass(corrected)
		w.start()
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
				state := w.c.states.Get("uid-of-c")
				if _, unsaved := state.(provisioning.Unsaved); !unsaved {
					t.Errorf("the state is %T", state)
				}
			})
		})
	}
}
