package provisioner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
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
				w.driver.answers(madeInBad)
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
				if inTime := w.pv("pvc-uid-of-long") != nil; inTime != (took < drainTime) || inTime == w.inLog("Left to the next process", `volume="pvc-uid-of-long"`) {
					t.Errorf("the stop took %s, the other volume was saved: %v", took, inTime)
				}
			})
		})
	}
}

// An orphaned operation that cannot be finished in time is reported.
func TestStopLogsUnfinishedOperations(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(forbidLeases)
		w.driver.answers(madeInBad, endless, endless)
		w.claim("c")
		w.pass(100 * time.Millisecond)
		w.remove(w.live("c"))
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
	inWorld(t, withoutRecords, func(t *testing.T, w *world) {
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
	inWorld(t, withoutRecords, func(t *testing.T, w *world) {
		uid := w.claim("c").UID
		w.pass(0)
		claim := w.api.ClaimByUID(uid).DeepCopy()
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: "src"}
		w.c.states.Put(uid, uncertain(claim))
		if !w.c.ForSource("PersistentVolumeClaim/default/src") || w.c.ForSource("PersistentVolumeClaim/default/other") {
			t.Error("the source of an outstanding create is not known")
		}
		w.c.states.Put(uid, nil)
		if w.c.ForSource("PersistentVolumeClaim/default/src") {
			t.Error("the source of a create that has ended is still in use")
		}
	})
}

// During a stop no more operations run concurrently than there are workers, and each gets its turn.
func TestStopKeepsToWorkers(t *testing.T) {
	const claims, threads = 20, 2
	inWorld(t, func(cfg *setup) {
		withoutRecords(cfg)
		cfg.CreateWorkers = threads
	}, func(t *testing.T, w *world) {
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

// After a final error, a stop does not repeat the call, and reports the volume of a deleted claim.
func TestStopAfterFinalError(t *testing.T) {
	inWorld(t, withoutRecords, func(t *testing.T, w *world) {
		w.driver.answers(append([]answer{noAnswer}, slices.Repeat([]answer{final}, 100)...)...)
		w.claim("c")
		w.pass(1600 * time.Millisecond)
		w.api.vanish(keyOf(w.live("c"))) // an update would cause a call
		if took := w.term(drainTime); took != 0 {
			t.Errorf("the stop took %s", took)
		}
		w.calls(0, 1)
		w.reports(provisioning.ReportUnrecorded, 1)
	})
}

// A stop does not wait for PersistentVolumes that are refused, if their operations are recorded. If they are not, it
// retries until the end.
func TestStopWithoutPermissionToSave(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		denied []string
		leases func(verb, resource, name string) error
		want   time.Duration
		logged string
	}{
		"recorded":     {[]string{"create"}, nil, 0, "Left to the next process"},
		"not recorded": {[]string{"create"}, forbidLeases, drainTime, "Left to the next process"},
		"refused by a webhook": {nil, func(verb, resource, _ string) error {
			if verb == "create" && resource == "persistentvolumes" {
				return apierrors.NewForbidden(corev1.Resource(resource), "", errors.New("denied by a webhook"))
			}
			return nil
		}, 0, "Left to the next process"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, denying(tc.denied...), func(t *testing.T, w *world) {
				w.api.failing(tc.leases)
				w.claim("c")
				w.pass(5 * time.Second)
				if took := w.term(drainTime); took != tc.want {
					t.Errorf("the stop took %s, want %s", took, tc.want)
				}
				if !w.inLog(tc.logged, `volume="pvc-uid-of-c"`) {
					t.Errorf("the log does not say %q", tc.logged)
				}
				w.api.failing(nil)
				w.api.deny()
				w.start()
				w.pass(5 * time.Minute)
				if w.pv("pvc-uid-of-c") == nil {
					t.Error("the next process does not save the PersistentVolume")
				}
			})
		})
	}
}

// A stop waits for the last call and for saving its PersistentVolume, also if the operation is not recorded.
func TestStopSavesVolumeOfLastCall(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(forbidLeases)
		w.driver.answers(noAnswer, answer{after: 5 * time.Second}) // the second call is made during the stop
		w.claim("c")
		w.pass(100 * time.Millisecond)
		begin := time.Now()
		w.api.failing(func(verb, resource, _ string) error {
			if verb == "create" && resource == "persistentvolumes" && time.Since(begin) < 7*time.Second {
				return errors.New("no connection")
			}
			return nil
		})
		took := w.term(drainTime)
		if w.pv("pvc-uid-of-c") == nil || w.recorded("c") {
			t.Errorf("PersistentVolume %v, recorded %v, after %s", w.pv("pvc-uid-of-c"), w.recorded("c"), took)
		}
	})
}

// During a stop an operation without a record gets one more call. The next process asks again for a living claim.
func TestStopMakesOneMoreCall(t *testing.T) {
	inWorld(t, func(cfg *setup) {
		withoutRecords(cfg)
		cfg.CreateWorkers = 1
	}, func(t *testing.T, w *world) {
		w.driver.answers(always(aborted)...)
		w.claim("living")
		deleted := w.claim("deleted")
		w.pass(100 * time.Millisecond)
		w.api.vanish(keyOf(deleted)) // an update would cause a call
		if took := w.term(drainTime); took > time.Second || len(w.driver.createCalls()) != 4 {
			t.Errorf("the stop took %s, calls at %v", took, w.driver.at())
		}
		w.reports(provisioning.ReportUnrecorded, 1)
		if !w.inLog("Look for a volume", `volume="pvc-uid-of-deleted"`) {
			t.Error("the report is not for the deleted claim")
		}
	})
}

// A stop ends as soon as everything is finished or its time is over.
func TestStopEndsWithoutDelay(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		answer answer
		drain  time.Duration
		want   time.Duration
	}{
		"the call in flight ends": {answer{after: 2300 * time.Millisecond}, drainTime, 2200 * time.Millisecond},
		"the time is over":        {noAnswer, 1300 * time.Millisecond, 1300 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withoutRecords, func(t *testing.T, w *world) {
				w.driver.answers(tc.answer, endless, endless)
				w.claim("c")
				w.pass(100 * time.Millisecond)
				if took := w.term(tc.drain); took != tc.want {
					t.Errorf("the stop took %s, want %s", took, tc.want)
				}
			})
		})
	}
}

// lateDriver is a driver whose calls return a second after their context is canceled.
type lateDriver struct {
	kit.Driver
	running atomic.Int64
}

func (d *lateDriver) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	d.running.Add(1)
	defer d.running.Add(-1)
	answer, err := d.Driver.CreateVolume(ctx, req)
	if ctx.Err() != nil {
		time.Sleep(time.Second)
	}
	return answer, err
}

func TestNoCallAfterStop(t *testing.T) {
	late := &lateDriver{}
	inWorld(t, func(cfg *setup) {
		withoutRecords(cfg)
		late.Driver, cfg.Driver = cfg.Driver, late
	}, func(t *testing.T, w *world) {
		w.driver.answers(noAnswer, endless)
		w.claim("c")
		w.pass(100 * time.Millisecond)
		if took := w.term(time.Second); took != 2*time.Second {
			t.Errorf("the stop took %s", took)
		}
		if n := late.running.Load(); n != 0 {
			t.Errorf("%d calls run on", n)
		}
	})
}

// If an operation ends while a task of the stop waits for its turn, the task does not start another one.
func TestStopStartsNoSecondOperation(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.CreateWorkers = 0 }, func(t *testing.T, w *world) { // room for one task, and no worker
		if err := w.c.busyWorkers.Acquire(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		claim := w.claim("c")
		w.c.states.Put(claim.UID, uncertain(claim))
		ended := make(chan struct{})
		go func() { defer close(ended); w.c.finish(t.Context(), claim.UID) }()
		w.pass(time.Second)
		w.c.states.Put(claim.UID, nil)
		w.c.busyWorkers.Release(1)
		<-ended
		w.pass(time.Second)
		if calls := w.driver.createCalls(); len(calls) != 0 {
			t.Errorf("%d CreateVolume calls", len(calls))
		}
	})
}

// A task of the stop makes no call while a worker is calling the driver for the same claim.
func TestStopMakesNoConcurrentCall(t *testing.T) {
	inWorld(t, func(cfg *setup) {
		withoutRecords(cfg)
		cfg.CreateWorkers = 2
	}, func(t *testing.T, w *world) {
		w.driver.answers(noAnswer, answer{after: 5 * time.Second})
		w.claim("c")
		w.pass(3 * time.Second)
		before := len(w.driver.createCalls())
		if before != 2 {
			t.Fatalf("%d calls before the stop", before)
		}
		w.term(drainTime)
		if n := len(w.driver.createCalls()) - before; n != 0 || w.pv("pvc-uid-of-c") == nil {
			t.Errorf("%d more calls, PersistentVolume %v", n, w.pv("pvc-uid-of-c"))
		}
	})
}

// Operations that still wait for a slot at the end of the stop are logged, and the driver is not called for them.
func TestStopLogsOperationsWithoutSlot(t *testing.T) {
	inWorld(t, func(cfg *setup) {
		withoutRecords(cfg)
		cfg.CreateWorkers = 1
	}, func(t *testing.T, w *world) {
		w.driver.answers(noAnswer, noAnswer, endless, endless)
		w.claim("c")
		w.claim("d")
		w.pass(100 * time.Millisecond)
		if took := w.term(time.Second); took != time.Second {
			t.Errorf("the stop took %s", took)
		}
		if n := len(w.driver.createCalls()); n != 3 { // two before the stop, and one that took the only slot
			t.Errorf("%d CreateVolume calls", n)
		}
		for _, volume := range []string{"pvc-uid-of-c", "pvc-uid-of-d"} {
			if !w.inLog("Left to the next process", volume) {
				t.Errorf("the log does not name the volume %s", volume)
			}
		}
	})
}

// When a stop begins, all PersistentVolumes whose volumes are deleted are removed concurrently.
func TestStopRemovesPVsConcurrently(t *testing.T) {
	const volumes = 20
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(func(verb, _, _ string) error {
			if verb == "patch" {
				return apierrors.NewInternalError(errors.New("not now"))
			}
			return nil
		})
		for i := range volumes {
			pv := released().UID(fmt.Sprint("uid-", i)).BoundTo(fixture.Claim("c").UID(fmt.Sprint("claim-", i)).Obj()).Obj()
			pv.Name = fmt.Sprint("pv-", i)
			w.put(pv)
		}
		w.pass(100 * time.Second) // each waits for its next try
		w.api.failing(nil)
		if took := w.term(drainTime); took > time.Second {
			t.Errorf("the stop took %s", took)
		}
		for i := range volumes {
			if w.pv(fmt.Sprint("pv-", i)) != nil {
				t.Errorf("PersistentVolume %d is there", i)
			}
		}
	})
}

// A volume that the driver could not delete is left to the next process, which finds its PersistentVolume.
func TestStopRetriesNoDeleteVolume(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.mu.Lock()
		w.driver.deletes = []answer{{code: codes.Internal}}
		w.driver.mu.Unlock()
		w.put(released().Obj())
		w.pass(100 * time.Millisecond)
		if took := w.term(drainTime); took != 0 {
			t.Errorf("the stop took %s", took)
		}
		w.deletes(1, true)
		if w.inLog("The volume is deleted") {
			t.Error("the log says that the volume is deleted")
		}
	})
}

// The recorded operation of a deleted claim is left to the next process, too.
func TestStopLeavesRecordedOperationOfDeletedClaim(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(madeInBad)
		w.claim("c")
		w.pass(500 * time.Millisecond)
		w.api.vanish(keyOf(w.live("c"))) // an update would cause a call
		if took := w.term(drainTime); took > time.Second || w.live("c") != nil || !w.recorded("c") {
			t.Errorf("the stop took %s, claim %v, recorded %v", took, w.live("c"), w.recorded("c"))
		}
		w.start()
		w.pass(time.Second)
		if w.pv("pvc-uid-of-c") == nil {
			t.Error("the volume has no PersistentVolume")
		}
	})
}

// After the loss of the leader lease, another process may call the driver. This one makes no calls for unanswered operations, but saves the
// PersistentVolumes of created volumes.
func TestLostLeaderLease(t *testing.T) {
	var lost atomic.Bool
	inWorld(t, func(cfg *setup) {
		cfg.MayCall = func() error {
			if lost.Load() {
				return errors.New("the lease is lost")
			}
			return nil
		}
	}, func(t *testing.T, w *world) {
		var refuse atomic.Bool
		refuse.Store(true)
		w.api.failing(func(verb, resource, name string) error {
			if verb == "create" && resource == "persistentvolumes" && refuse.Load() {
				return errors.New("no connection")
			}
			return forbidLeases(verb, resource, name)
		})
		w.driver.answers(answer{}, noAnswer)
		w.claim("answered")
		w.pass(100 * time.Millisecond)
		w.claim("open")
		w.pass(100 * time.Millisecond)
		w.calls(0, 0)
		lost.Store(true)
		refuse.Store(false)
		if took := w.term(drainTime); took > time.Second {
			t.Errorf("the stop took %s", took)
		}
		w.calls(0, 0)
		if w.pv("pvc-uid-of-answered") == nil {
			t.Error("the PersistentVolume of the answered call was not saved")
		}
		if !w.inLog("Left to the next process", `volume="pvc-uid-of-open"`) {
			t.Error("the log does not name the volume that is left open")
		}
	})
}

// silent is an API server, or a watch of nodes, that answers no request before it is canceled.
type silent struct {
	kit.UnknownNodes
	kubernetes.Interface
	corev1client.CoreV1Interface
	corev1client.SecretInterface

	asked atomic.Int32
}

func (s *silent) wait(ctx context.Context) error {
	s.asked.Add(1)
	<-ctx.Done()
	return context.Cause(ctx)
}

func (s *silent) CoreV1() corev1client.CoreV1Interface { return s }

func (s *silent) Secrets(string) corev1client.SecretInterface { return s }

func (s *silent) Get(ctx context.Context, _ string, _ metav1.GetOptions) (*corev1.Secret, error) {
	return nil, s.wait(ctx)
}

func (s *silent) Require(ctx context.Context, _ topology.Request) (*csi.TopologyRequirement, error) {
	return nil, s.wait(ctx)
}

// A stop cancels the reads of an attempt before its call. The attempt records no event.
func TestStopCancelsReads(t *testing.T) {
	t.Parallel()
	for name, setUp := range map[string]func(w *world, s *silent){
		"of the topology": func(w *world, s *silent) { w.c.reader.Topologies = s },
		"of a secret": func(w *world, s *silent) {
			s.Interface, s.CoreV1Interface = w.c.reader.Client, w.c.reader.Client.CoreV1()
			w.c.client = s
			withSecret(w)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				s := &silent{}
				setUp(w, s)
				w.claim("c")
				w.pass(time.Second)
				if s.asked.Load() != 1 {
					t.Fatalf("asked %d times", s.asked.Load())
				}
				if took := w.term(30 * time.Second); took > 500*time.Millisecond {
					t.Errorf("the stop took %s", took)
				}
				w.calls()
				if failed := w.events.having("Warning"); len(failed) != 0 {
					t.Errorf("events %v", failed)
				}
			})
		})
	}
}

// withSecret adds a reference to a secret to class "fast".
func withSecret(w *world) {
	w.put(fixture.Class("fast").UID("class-1").Provisioner(driverName).
		Parameter("csi.storage.k8s.io/provisioner-secret-name", "s").Parameter("csi.storage.k8s.io/provisioner-secret-namespace", "default").Obj())
}
