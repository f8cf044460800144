package deleter

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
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
				if calls := len(w.called()); calls < 14 || calls > 22 {
					w.Errorf("%d calls in five hours, want about 16", calls)
				}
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
