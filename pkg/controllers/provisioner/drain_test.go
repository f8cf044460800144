package provisioner

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

const drainTime = 20 * time.Second

// endless is longer than any stop.
var endless = answer{after: time.Hour}

// forbidLeases denies the permission to record operations.
func forbidLeases(_, resource, name string) error {
	if resource == "leases" {
		return apierrors.NewForbidden(schema.GroupResource{Resource: resource}, name, errors.New(`cannot use resource "leases" in API group "coordination.k8s.io"`))
	}
	return nil
}

// A running call is finished, its PersistentVolume is saved, and its operation ends. No other claim is provisioned.
func TestStopFinishesRunningCall(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.CreateWorkers, cfg.DeleteWorkers = 1, 1 }, func(t *testing.T, w *world) {
		w.driver.answers(answer{after: 5 * time.Second})
		w.claim("c")
		w.pass(time.Second)
		w.claim("d")
		took := w.term(drainTime)
		if took < 4*time.Second || took > 5*time.Second {
			t.Errorf("the stop took %s", took)
		}
		w.calls(0)
		if w.pv("pvc-uid-of-c") == nil || w.recorded("c") {
			t.Errorf("PersistentVolume %v, recorded %v", w.pv("pvc-uid-of-c"), w.recorded("c"))
		}
	})
}

// A recorded operation in back-off is left to the next process.
func TestStopLeavesRecordedOperation(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(madeInBad, noAnswer, noAnswer, noAnswer, noAnswer, noAnswer, noAnswer)
		w.claim("c")
		w.pass(500 * time.Millisecond)
		if took := w.term(drainTime); took > time.Second {
			t.Errorf("the stop took %s", took)
		}
		w.calls(0)
		if !w.recorded("c") {
			t.Error("not recorded")
		}
		if !w.inLog("Left to the next process", `PVC="default/c"`, `volume="pvc-uid-of-c"`) || w.inLog("Look for a volume") {
			t.Error("the log does not say that the create is left to the next process")
		}
	})
}

// The same for an operation that this process has recovered but could not continue. The log names its volume.
func TestStopLogsRecoveredOperation(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.withSecret()
		w.driver.answers(madeInBad)
		w.claim("c")
		w.pass(100 * time.Millisecond)
		w.die()
		w.remove(w.api.Class("fast"))
		w.start()
		w.pass(time.Second)
		w.term(drainTime)
		w.calls(0)
		if !w.inLog("Left to the next process", `volume="pvc-uid-of-c"`) {
			t.Error("the log does not name the volume")
		}
	})
}

// An operation in back-off that is not recorded is finished.
func TestStopFinishesUnrecordedOperation(t *testing.T) {
	t.Parallel()
	for name, forget := range map[string]func(w *world){
		"the claim is there": func(*world) {},
		"the claim is gone":  func(w *world) { w.remove(w.api.Claim("default", "c")) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.api.failing(forbidLeases)
				w.driver.answers(madeInBad, noAnswer, noAnswer)
				w.claim("c")
				w.pass(100 * time.Millisecond)
				forget(w)
				if took := w.term(drainTime); took > 10*time.Second {
					t.Errorf("the stop took %s", took)
				}
				if w.pv("pvc-uid-of-c") == nil {
					t.Error("the volume has no PersistentVolume")
				}
			})
		})
	}
}

// The same while a call for another claim takes until the end of the stop.
func TestLongCallDoesNotDelayStopTasks(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		script []answer // the first for the create, the second for the long call, the third for the create again
		wantAt []int
	}{
		"the create is in back-off":               {[]answer{madeInBad, endless, {}, endless}, []int{0, 0}},
		"its call has no answer during the stop":  {[]answer{{after: 5 * time.Second, code: codes.DeadlineExceeded, made: true}, endless, {}, endless}, []int{0, 5}},
		"the long call ends and is driven itself": {[]answer{madeInBad, {after: 5 * time.Second, code: codes.DeadlineExceeded}}, []int{0, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(cfg *setup) { cfg.Timeout = time.Minute }, func(t *testing.T, w *world) {
				w.api.failing(forbidLeases)
				w.driver.answers(tc.script...)
				claim := w.claim("c")
				w.pass(10 * time.Millisecond)
				w.claim("long")
				w.pass(100 * time.Millisecond)
				w.remove(claim)
				took := w.term(drainTime)
				var at []int
				for _, call := range w.driver.createCalls() {
					if call.name == "pvc-uid-of-c" {
						at = append(at, int(call.at/time.Second))
					}
				}
				if diff := cmp.Diff(tc.wantAt, at); diff != "" {
					t.Errorf("calls of the create at (-want +got):\n%s", diff)
				}
				if w.pv("pvc-uid-of-c") == nil {
					t.Error("the volume has no PersistentVolume")
				}
				if inTime := w.pv("pvc-uid-of-long") != nil; inTime != (took < drainTime) || inTime == w.inLog("Look for a volume", `volume="pvc-uid-of-long"`) {
					t.Errorf("the stop took %s, the other volume was saved: %v", took, inTime)
				}
			})
		})
	}
}

// What cannot be finished in time is left, and the log has the name of the volume.
func TestStopLogsUnfinishedOperations(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(forbidLeases)
		w.driver.answers(madeInBad, endless, endless)
		w.claim("c")
		w.pass(100 * time.Millisecond)
		if took := w.term(drainTime); took != drainTime {
			t.Errorf("the stop took %s, want %s", took, drainTime)
		}
		if !w.inLog("ERROR", "Look for a volume", `PVC="default/c"`, `volume="pvc-uid-of-c"`) {
			t.Error("the log does not name the volume")
		}
	})
}

// Without a record, a PersistentVolume that is not saved is retried until the stop ends.
func TestStopRetriesSaving(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Operations = nil }, func(t *testing.T, w *world) {
		begin := time.Now()
		w.api.failing(func(verb, resource, _ string) error {
			if verb == "create" && resource == "persistentvolumes" && time.Since(begin) < 10*time.Second {
				return errors.New("no connection")
			}
			return nil
		})
		w.claim("c")
		w.pass(100 * time.Millisecond)
		if took := w.term(drainTime); took > 15*time.Second {
			t.Errorf("the stop took %s", took)
		}
		if w.pv("pvc-uid-of-c") == nil || w.recorded("c") {
			t.Errorf("PersistentVolume %v, recorded %v", w.pv("pvc-uid-of-c"), w.recorded("c"))
		}
	})
}

// The same if its back-off would end after the stop: it is retried at once.
func TestStopIgnoresBackoffOfSaving(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(refuseNewPVs)
		w.claim("c")
		w.pass(102 * time.Second) // the last try was at 101 s, the next one is at 131 s
		w.api.failing(nil)
		w.pass(time.Second)
		if w.pv("pvc-uid-of-c") != nil {
			t.Fatal("the PersistentVolume is saved too soon for this test")
		}
		if took := w.term(drainTime); took > time.Second {
			t.Errorf("the stop took %s", took)
		}
		if w.pv("pvc-uid-of-c") == nil || w.recorded("c") {
			t.Errorf("PersistentVolume %v, recorded %v", w.pv("pvc-uid-of-c"), w.recorded("c"))
		}
	})
}

// If a volume is deleted, its PersistentVolume is removed during the stop, so that the next process does not delete the volume again.
func TestStopFinishesHalfDoneDeletion(t *testing.T) {
	t.Parallel()
	for _, refused := range []string{"delete", "patch"} {
		t.Run(refused, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				begin := time.Now()
				w.api.failing(func(verb, resource, _ string) error {
					if verb == refused && resource == "persistentvolumes" && time.Since(begin) == 0 {
						return apierrors.NewInternalError(errors.New("not now"))
					}
					return nil
				})
				w.put(released().Obj())
				w.pass(time.Millisecond)
				w.deletes(1, true)
				if took := w.term(drainTime); took != 0 {
					t.Errorf("the stop took %s", took)
				}
				w.start()
				w.pass(time.Minute)
				w.deletes(1, false)
			})
		})
	}
}

// If the PersistentVolume cannot be removed, that is logged.
func TestStopLogsHalfDoneDeletion(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(func(verb, _, _ string) error {
			if verb == "patch" {
				return apierrors.NewInternalError(errors.New("not now"))
			}
			return nil
		})
		w.put(released().Obj())
		w.pass(time.Second)
		if took := w.term(drainTime); took != 0 {
			t.Errorf("the stop took %s", took)
		}
		if !w.inLog("its PersistentVolume is left to the next process", `PV="pv"`) {
			t.Error("the log does not name the PersistentVolume")
		}
	})
}

// A running DeleteVolume call is finished, and object and finalizer are removed.
func TestStopFinishesRunningDeletion(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.deletes = []answer{{after: 3 * time.Second}}
		w.put(released().Obj())
		w.pass(time.Second)
		if took := w.term(drainTime); took != 2*time.Second {
			t.Errorf("the stop took %s", took)
		}
		w.deletes(1, false)
	})
}

// Sources are in use while operations of deleted claims are outstanding.
func TestForSourceOfDeletedClaims(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Operations = nil }, func(t *testing.T, w *world) {
		uid := w.claim("c").UID
		w.pass(0)
		claim := w.api.ClaimByUID(uid).DeepCopy()
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: "src"}
		w.c.states.put(uid, uncertain(claim))
		if !w.c.ForSource("PersistentVolumeClaim/default/src") || w.c.ForSource("PersistentVolumeClaim/default/other") {
			t.Error("the source of an outstanding create is not known")
		}
		w.c.states.put(uid, nil)
		if w.c.ForSource("PersistentVolumeClaim/default/src") {
			t.Error("the source of a create that has ended is still in use")
		}
	})
}

// During a stop no more operations run concurrently than there are workers, and each gets a slot.
func TestStopKeepsToWorkers(t *testing.T) {
	const claims, threads = 20, 2
	inWorld(t, func(cfg *setup) { cfg.Operations, cfg.CreateWorkers = nil, threads }, func(t *testing.T, w *world) {
		w.driver.answers(slices.Repeat([]answer{noAnswer}, 10000)...)
		for i := range claims {
			w.claim(fmt.Sprint("c", i))
		}
		w.pass(10 * time.Second)
		// Two calls are in flight when the stop begins.
		w.driver.answers(slices.Repeat([]answer{{after: time.Second}}, claims)...)
		w.pass(time.Second)
		if took := w.term(drainTime); took > (claims/threads+1)*time.Second {
			t.Errorf("the stop took %s, want about a second for each %d claims", took, threads)
		}
		if got := w.driver.mostFrom(""); got > threads {
			t.Errorf("%d CreateVolume calls at once, want at most %d", got, threads)
		}
		if got := w.driver.volumeCount(); got != claims {
			t.Errorf("%d volumes, want %d", got, claims)
		}
	})
}

// A PersistentVolume is saved during a stop while calls occupy all slots.
func TestStopSavesWithoutSlot(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.CreateWorkers = 1 }, func(t *testing.T, w *world) {
		w.api.failing(refuseNewPVs)
		w.driver.answers(answer{}, endless, endless)
		w.claim("c")
		w.pass(102 * time.Second) // the next attempt to save is much later
		w.claim("long")
		w.pass(time.Second)
		w.api.failing(nil)
		w.term(drainTime)
		if w.pv("pvc-uid-of-c") == nil {
			t.Error("the PersistentVolume is not saved")
		}
	})
}

// After a final error, a stop does not repeat the call, and reports the volume.
func TestStopAfterFinalError(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Operations = nil }, func(t *testing.T, w *world) {
		w.driver.answers(append([]answer{noAnswer}, slices.Repeat([]answer{final}, 100)...)...)
		w.claim("c")
		w.pass(1600 * time.Millisecond)
		if took := w.term(drainTime); took != 0 {
			t.Errorf("the stop took %s", took)
		}
		w.calls(0, 1)
		w.reports(provisioning.ReportUnrecorded, 1)
	})
}
