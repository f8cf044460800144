package deleter

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

func TestFailureNamesTheMissingSecret(t *testing.T) {
	inWorld(t, func(w *world) {
		w.answer = func(string) error { return status.Error(codes.InvalidArgument, "no credentials") }
		w.add(released("pv").DeletionSecret("tenant", "key").Obj())
		w.start()
		w.wantEvents(1, "Warning VolumeFailedDelete", "no credentials", "without secret tenant/key")
	})
}

// Twelve doublings lead from a second to the limit of an hour. The resyncs of the cache add no calls.
func TestEveryErrorBacksOff(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.DeadlineExceeded, codes.Aborted, codes.Unavailable, codes.Internal} {
		t.Run(code.String(), func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.answer = func(string) error { return status.Error(code, "the node is gone") }
				w.add(released("pv").Obj())
				w.start()
				w.pass(5 * time.Hour)
				w.wantCalls(16)
			})
		})
	}
}

func TestLongWaitForAnOperationIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.recorded.Store(true)
		w.add(released("pv").Obj())
		w.start()
		w.pass(quietWait - time.Second)
		w.wantEvents(0)
		for _, d := range []time.Duration{time.Second, time.Hour} {
			w.pass(d)
			w.wantEvents(1, "Normal VolumeDelete", "CreateVolume operation")
		}
		w.wantCalls(0)
		w.recorded.Store(false)
		w.operationChanged("claim-pv")
		w.pass(0)
		w.wantCalls(1)
	})
}

func TestStopDoesNotWaitForAdmission(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]error{
		"denied":              apierrors.NewBadRequest("admission webhook denied the request"),
		"the webhook is down": apierrors.NewInternalError(errors.New("failed calling webhook")),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.refuse("delete", "persistentvolumes", refusal)
				w.add(released("pv").Obj())
				w.start()
				begin := time.Now()
				w.stop()
				if took := time.Since(begin); took != 0 {
					w.Errorf("the stop took %s", took)
				}
				w.wantCalls(1)
				w.wantRequests(2, "delete", "persistentvolumes")
			})
		})
	}
}

func TestDeletionsTakeTurns(t *testing.T) {
	t.Parallel()
	for name, quiet := range map[string]*fixture.PVBuilder{
		"another class":     released("quiet").Class("other"),
		"another namespace": released("quiet").BoundTo(fixture.Claim("c").Namespace("other").UID("c").Obj()),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.answer = func(string) error {
					time.Sleep(time.Second)
					return nil
				}
				for i := range 50 {
					w.add(released(fmt.Sprint("crowd-", i)).Obj())
				}
				w.start()
				w.add(quiet.Obj())
				w.pass(2 * time.Second)
				w.wantPV("quiet", false)
			})
		})
	}
}

func TestRecoveryWakesDeletions(t *testing.T) {
	inWorld(t, func(w *world) {
		var repaired atomic.Bool
		w.answer = func(string) error {
			if repaired.Load() {
				return nil
			}
			return status.Error(codes.Internal, "the backend is down")
		}
		w.add(released("old").Obj())
		w.start()
		w.pass(10 * time.Minute) // its next attempt is minutes away
		w.add(released("new").Obj())
		repaired.Store(true)
		w.pass(10 * time.Second)
		w.wantPV("old", false)
	})
}

func TestQueueTimeIsObserved(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(released("pv").Obj())
		w.start()
		families, err := w.metrics.Gather()
		w.check(err)
		var observed uint64
		for _, family := range families {
			if strings.Contains(family.GetName(), "queue") {
				observed += family.GetMetric()[0].GetHistogram().GetSampleCount()
			}
		}
		if observed != 1 {
			w.Errorf("%d waits were observed, want 1", observed)
		}
	})
}
