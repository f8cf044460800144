package capacity

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// The class has two segments, and each is asked about once a minute.
func TestLastingFailureGivesOneWarning(t *testing.T) {
	t.Parallel()
	for name, err := range map[string]error{
		"a wrong parameter": status.Error(codes.InvalidArgument, "no such pool"),
		"not implemented":   status.Error(codes.Unimplemented, "no such pool"),
		"an outage":         status.Error(codes.Unavailable, "no such pool"),
		"no answer":         errors.New("no such pool"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, s *stage) {
				recorder := record.NewFakeRecorder(1000)
				wantEvents := func(after time.Duration, want int) {
					t.Helper()
					time.Sleep(after)
					if got := len(recorder.Events); got != want {
						t.Errorf("%d events, want %d", got, want)
					}
					for range len(recorder.Events) {
						if event := <-recorder.Events; !strings.HasPrefix(event, "Warning CapacityUnknown") || !strings.HasSuffix(event, "no such pool") {
							t.Errorf("the event lacks the driver's words: %s", event)
						}
					}
				}
				s.cfg.Recorder = recorder
				s.driver.set(failing(err))
				s.run()
				wantEvents(warnAgainAfter-time.Minute, 1)
				wantEvents(5*time.Minute, 1) // before the first one expires
				s.driver.set(always(9))
				wantEvents(time.Hour, 0)
			})
		})
	}
}

var errForbidden = apierrors.NewForbidden(storagev1.Resource("csistoragecapacities"), "", errors.New("no such rule"))

// expectWarnings checks that the recorder has one event for each text, in that order.
func expectWarnings(t *testing.T, recorder *record.FakeRecorder, texts ...string) {
	t.Helper()
	if got := len(recorder.Events); got != len(texts) {
		t.Errorf("got %d events, want %d", got, len(texts))
		return
	}
	for _, text := range texts {
		if event := <-recorder.Events; !strings.Contains(event, text) {
			t.Errorf("event %q lacks %q", event, text)
		}
	}
}

func TestNewCauseGetsItsOwnWarning(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		recorder := record.NewFakeRecorder(1000)
		s.cfg.Recorder = recorder
		s.server.failing("create", errForbidden)
		s.driver.set(failing(status.Error(codes.Unavailable, "no route")))
		s.run()
		time.Sleep(2 * time.Minute)
		s.driver.set(always(9))
		time.Sleep(2 * time.Minute)

		expectWarnings(t, recorder, "no route", "no such rule")
	})
}

func TestForbiddenListGivesAWarning(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		recorder := record.NewFakeRecorder(1000)
		s.cfg.Recorder = recorder
		s.server.listErr = errForbidden
		s.run()
		time.Sleep(5 * time.Minute)
		expectWarnings(t, recorder, "no such rule")

		s.server.failing("create", errForbidden)
		s.server.mu.Lock()
		s.server.listErr = nil
		s.server.mu.Unlock()
		time.Sleep(5 * time.Minute)
		expectWarnings(t, recorder, "write: ")
	})
}

func TestBriefFailuresGiveNoWarning(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		recorder := record.NewFakeRecorder(1000)
		s.cfg.Recorder = recorder
		s.run()
		for range 3 {
			s.driver.set(failing(status.Error(codes.Aborted, "later")))
			s.controller.CreateFailed("fast")
			time.Sleep(warnAfter - time.Second)
			s.driver.set(always(9))
			time.Sleep(time.Minute)
		}

		expectWarnings(t, recorder)
	})
}

func TestFailedCallDeletesOnlyTheObjectsOfAnEarlierClass(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.InvalidArgument, codes.Unavailable, codes.DeadlineExceeded, codes.Unimplemented} {
		t.Run(code.String(), func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, s *stage) {
				apply := func(uid types.UID) {
					class := lateClass("fast")
					class.UID = uid
					s.classes.set(class)
				}
				expectObjects := func(situation string, want int) {
					t.Helper()
					time.Sleep(10 * time.Minute)
					if got := s.server.pairs(); len(got) != want {
						t.Errorf("%s: got the objects %q, want %d", situation, got, want)
					}
				}
				apply("earlier")
				s.run()

				s.driver.set(failing(status.Error(code, "no such server")))
				expectObjects("an outage", 2)

				apply("recreated")
				expectObjects("a recreated class", 0)

				s.segments.change([]topology.Segment{zone("c")}, nil)
				s.server.add(published("fast", zone("c"), 1))
				expectObjects("another instance's object", 1)

				s.driver.set(always(9))
				expectObjects("a repaired driver", 3)
			})
		})
	}
}
