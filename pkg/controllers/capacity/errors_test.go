package capacity

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2/ktesting"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

func failing(err error) answerFor {
	return func(context.Context, *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) { return nil, err }
}

func answering(answer *csi.GetCapacityResponse) answerFor {
	return func(context.Context, *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) { return answer, nil }
}

// If the driver fails, the published objects stay, and each pair is retried: after 1, 3, 7, 15, 31 and 63 seconds, then once in each poll
// interval.
func TestDriverErrors(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]answerFor{
		"fails":                      failing(status.Error(codes.Internal, "no")),
		"is not there":               failing(status.Error(codes.Unavailable, "connection refused")),
		"answers nothing":            answering(nil),
		"reports negative capacity":  answering(&csi.GetCapacityResponse{AvailableCapacity: -1}),
		"reports a negative maximum": answering(&csi.GetCapacityResponse{MaximumVolumeSize: wrapperspb.Int64(-1)}),
		"fails without a status":     failing(errors.New("broken pipe")),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, s *stage) {
				s.server = newServer(published("fast", zone("a"), 7))
				s.driver.set(answer)
				s.run()
				time.Sleep(64 * time.Second)
				s.settle()
				if got := len(s.driver.taken()); got != 2*7 {
					t.Errorf("%d calls for two pairs in 64 seconds, want 7 for each", got)
				}
				time.Sleep(20 * time.Minute)
				s.settle()
				if got := len(s.driver.taken()); got < 38 || got > 42 {
					t.Errorf("%d calls for two pairs in 20 minutes, want one a minute for each", got)
				}
				if got := s.server.written(); got != "" {
					t.Errorf("writes %q, want none", got)
				}
				if diff := cmp.Diff([]string{"fast zone=a 7"}, s.server.pairs()); diff != "" {
					t.Errorf("objects (-want +got):\n%s", diff)
				}
				s.driver.set(always(9))
				time.Sleep(61 * time.Second)
				s.settle()
				if diff := cmp.Diff([]string{"fast zone=a 9", "fast zone=b 9"}, s.server.pairs()); diff != "" {
					t.Errorf("objects after it recovered (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// A failing pair does not delay the others, and events do not add more retries for it.
func TestFailingPairIsRetriedOnce(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		s.driver.set(func(_ context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
			if req.GetAccessibleTopology().GetSegments()["zone"] == "a" {
				return nil, status.Error(codes.Internal, "no")
			}
			return &csi.GetCapacityResponse{AvailableCapacity: 1 << 30}, nil
		})
		s.run()
		if diff := cmp.Diff([]string{"fast zone=b 1Gi"}, s.server.pairs()); diff != "" {
			t.Errorf("objects (-want +got):\n%s", diff)
		}
		time.Sleep(2 * time.Minute)
		for range 10 {
			s.controller.CreateFailed("fast")
			s.settle()
		}
		s.driver.taken()
		time.Sleep(20 * time.Minute)
		s.settle()
		// Each event may bring the next retry forward, but adds none that lasts.
		if got := len(s.driver.taken()); got < 40 || got > 44 {
			t.Errorf("%d calls in 20 minutes, want 20 polls of the good pair and 20 retries of the other", got)
		}
	})
}

// A driver without GetCapacity is called once in each poll interval, and there is one log line.
func TestUnimplemented(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true), ktesting.Verbosity(2)))
		s := newStage(t)
		s.logger = &logger
		// An earlier version of the driver had it. The objects stay: without them the scheduler would place nothing.
		s.server = newServer(published("fast", zone("a"), 7))
		s.driver.set(failing(status.Error(codes.Unimplemented, "unknown method")))
		s.run()
		time.Sleep(10 * time.Minute)
		s.settle()
		if got := len(s.driver.taken()); got < 20 || got > 24 {
			t.Errorf("%d calls for two pairs in ten intervals, want one in each", got)
		}
		if got, pairs := s.server.written(), s.server.pairs(); got != "" || !slices.Equal(pairs, []string{"fast zone=a 7"}) {
			t.Errorf("written %q, objects %v, want what was there", got, pairs)
		}
		s.driver.set(always(9))
		time.Sleep(time.Minute)
		s.settle()
		if diff := cmp.Diff([]string{"fast zone=a 9", "fast zone=b 9"}, s.server.pairs()); diff != "" {
			t.Errorf("objects when the driver has it again (-want +got):\n%s", diff)
		}
		s.stop()
		log := logger.GetSink().(ktesting.Underlier).GetBuffer().String()
		if got := strings.Count(log, "does not implement GetCapacity"); got != 1 {
			t.Errorf("the log says it %d times, want once:\n%s", got, log)
		}
	})
}

// A duplicate that cannot be deleted is retried with back-off, also if the driver does not implement GetCapacity.
func TestFailedDeletionWithoutGetCapacity(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		s.server = newServer(published("fast", zone("a"), 7), published("fast", zone("a"), 7))
		s.server.failing("delete", apierrors.NewInternalError(errors.New("etcd is away")))
		s.driver.set(failing(status.Error(codes.Unimplemented, "unknown method")))
		log := s.bufferLog()
		s.run()
		s.server.failing("delete", nil)
		time.Sleep(2 * time.Second)
		s.settle()
		if got := s.server.pairs(); len(got) != 1 {
			t.Errorf("objects %v after a retry, want one", got)
		}
		s.stop()
		if !strings.Contains(log(), "etcd is away") {
			t.Error("the log does not have the error")
		}
	})
}

// A call that hangs blocks one worker until its deadline. The other workers continue.
func TestHangingDriver(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		s.cfg.Threads = 2
		s.driver.set(func(_ context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
			if req.GetAccessibleTopology().GetSegments()["zone"] == "a" {
				time.Sleep(10 * time.Second) // the deadline of the real one
				return nil, status.Error(codes.DeadlineExceeded, "deadline")
			}
			return &csi.GetCapacityResponse{AvailableCapacity: 1 << 30}, nil
		})
		s.run()
		if diff := cmp.Diff([]string{"fast zone=b 1Gi"}, s.server.pairs()); diff != "" {
			t.Errorf("objects while one call hangs (-want +got):\n%s", diff)
		}
	})
}

// Failed writes are retried with back-off, and the driver is called before each retry.
func TestWriteErrors(t *testing.T) {
	t.Parallel()
	forbidden := apierrors.NewForbidden(capacities, "x", errors.New("no role"))
	timeout := apierrors.NewTimeoutError("slow", 1)
	for name, tc := range map[string]struct {
		verb  string
		err   error
		event func(s *stage)
		// wantTries in the 64 seconds from the event on.
		wantTries  int
		wantWrites string
	}{
		"create is forbidden": {"create", forbidden, func(s *stage) { s.segments.change([]topology.Segment{zone("c")}, nil) }, 7, "create 1"},
		"create times out":    {"create", timeout, func(s *stage) { s.segments.change([]topology.Segment{zone("c")}, nil) }, 7, "create 1"},
		"update is forbidden": {"update", forbidden, func(s *stage) { s.driver.set(always(5)); s.classes.set(lateClass("fast")) }, 14, "update 2"},
		"delete is forbidden": {"delete", forbidden, func(s *stage) { s.segments.change(nil, []topology.Segment{zone("b")}) }, 7, "delete 1"},
		"delete times out":    {"delete", timeout, func(s *stage) { s.segments.change(nil, []topology.Segment{zone("b")}) }, 7, "delete 1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, s *stage) {
				s.cfg.PollInterval = time.Hour
				s.run()
				s.server.written()
				tries := 0
				s.server.mu.Lock()
				s.server.fail = func(verb, _ string) error {
					if verb != tc.verb {
						return nil
					}
					tries++
					return tc.err
				}
				s.server.mu.Unlock()
				tc.event(s)
				time.Sleep(64 * time.Second)
				s.settle()
				if got := s.server.written(); got != "" {
					t.Errorf("writes %q, want none", got)
				}
				s.server.failing(tc.verb, nil)
				if tries != tc.wantTries {
					t.Errorf("%d tries, want %d", tries, tc.wantTries)
				}
				time.Sleep(64 * time.Second)
				s.settle()
				if got := s.server.written(); got != tc.wantWrites {
					t.Errorf("writes when it works again %q, want %q", got, tc.wantWrites)
				}
				s.checkState()
			})
		})
	}
}

// After a conflict the retry starts from the version that the watch shows.
func TestConflict(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		delete(s.segments.set, zone("b"))
		s.server.lag = 500 * time.Millisecond
		s.run()
		s.settle()
		s.settle()
		name := s.server.get()[0].Name
		s.server.edit(name, func(o *storagev1.CSIStorageCapacity) bool {
			o.Annotations = map[string]string{"somebody": "else"}
			return true
		})
		s.server.written()
		s.driver.set(always(5))
		s.controller.CreateFailed("fast")
		s.settle()
		if got := s.server.written(); got != "" {
			t.Errorf("writes before the watch shows the change %q, want none", got)
		}
		time.Sleep(2 * time.Second)
		s.settle()
		if got := s.server.written(); got != "update 1" {
			t.Errorf("writes %q, want one update", got)
		}
		if got := s.server.get()[0]; got.Annotations["somebody"] != "else" || got.Capacity.Value() != 5 {
			t.Errorf("object %v, want the other's annotation and our capacity", got)
		}
	})
}

// An object can be updated before the watch has shown its creation or last update.
func TestOwnWritesCountBeforeTheWatch(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		delete(s.segments.set, zone("b"))
		s.server.lag = time.Minute
		s.run()
		for i, want := range []string{"fast zone=a 10", "fast zone=a 11", "fast zone=a 12"} {
			s.driver.set(always(int64(10 + i)))
			s.controller.CreateFailed("fast")
			s.settle()
			if diff := cmp.Diff([]string{want}, s.server.pairs()); diff != "" {
				t.Errorf("objects (-want +got):\n%s", diff)
			}
		}
		if got := s.server.written(); got != "create 1, update 3" {
			t.Errorf("writes %q, want one create and three updates", got)
		}
		time.Sleep(10 * time.Minute)
		s.settle()
		if got := s.server.written(); got != "" {
			t.Errorf("writes after the watch has shown them %q, want none", got)
		}
		s.checkState()
	})
}

// An object that is deleted before the watch shows its creation is created again after ownWriteTTL.
func TestLostObjectIsCreatedAgain(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		delete(s.segments.set, zone("b"))
		s.server.mute = true
		s.run()
		s.server.mu.Lock()
		clear(s.server.objects)
		s.server.mute = false
		s.server.mu.Unlock()
		time.Sleep(5 * time.Minute)
		s.settle()
		if diff := cmp.Diff([]string{"fast zone=a 1Gi"}, s.server.pairs()); diff != "" {
			t.Errorf("objects (-want +got):\n%s", diff)
		}
		if diff := cmp.Diff([3]float64{1, 1, 0}, s.gauges()); diff != "" {
			t.Errorf("gauges (-want +got):\n%s", diff)
		}
		s.checkState()
	})
}

// An object that is written after its class was deleted is deleted again.
func TestClassDeletedDuringGetCapacity(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		s.driver.set(func(context.Context, *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
			time.Sleep(5 * time.Second)
			return &csi.GetCapacityResponse{AvailableCapacity: 1}, nil
		})
		s.cfg.Threads = 2
		s.run()
		s.classes.remove("fast")
		time.Sleep(10 * time.Second)
		s.settle()
		if got := s.server.pairs(); len(got) != 0 {
			t.Errorf("objects %q, want none", got)
		}
		if diff := cmp.Diff([3]float64{0, 0, 0}, s.gauges()); diff != "" {
			t.Errorf("gauges (-want +got):\n%s", diff)
		}
		s.checkState()
	})
}

// After a stop no pair is begun, and an answer of the driver is not written.
func TestStopBeginsNothing(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		s.driver.set(func(context.Context, *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
			time.Sleep(5 * time.Second)
			return &csi.GetCapacityResponse{AvailableCapacity: 1}, nil
		})
		s.run()
		s.stop()
		if got, calls := s.server.written(), s.driver.taken(); got != "" || len(calls) != 1 {
			t.Errorf("writes %q, calls %q, want no write and the one call that was at hand", got, calls)
		}
	})
}

// An update that returns NotFound removes the object from the state before ownWriteTTL has passed.
func TestLostObjectIsCreatedAgainAfterAnUpdate(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		delete(s.segments.set, zone("b"))
		s.server.mute = true
		s.run()
		s.server.mu.Lock()
		clear(s.server.objects)
		s.server.mute = false
		s.server.mu.Unlock()
		s.driver.set(always(5))
		s.controller.CreateFailed("fast")
		time.Sleep(2 * time.Second)
		s.settle()
		if diff := cmp.Diff([]string{"fast zone=a 5"}, s.server.pairs()); diff != "" {
			t.Errorf("objects (-want +got):\n%s", diff)
		}
		s.checkState()
	})
}

// An obsolete object was replaced by another one of the same name. The new one is deleted only after the watch has shown it.
func TestObsoleteObjectIsReplaced(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		s.server.lag = 5 * time.Second
		s.run()
		time.Sleep(10 * time.Second)
		before := s.server.get()[1]
		s.server.mu.Lock()
		s.server.objects[before.Name].UID = "uid-of-the-other"
		s.server.objects[before.Name].Labels = nil
		s.server.mu.Unlock()
		s.server.written()
		tries := 0
		s.server.mu.Lock()
		s.server.fail = func(string, string) error { tries++; return nil }
		s.server.mu.Unlock()
		s.segments.change(nil, []topology.Segment{keyOf(before).Segment})
		time.Sleep(time.Minute)
		s.settle()
		if got := s.server.written(); got != "" || tries != 1 {
			t.Errorf("%d tries to delete it, writes %q, want one try and no write", tries, got)
		}
	})
}
