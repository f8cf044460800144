package events

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// eventStore is an API server that stores events and, like a real one, expires them after an hour.
type eventStore struct {
	t        *testing.T
	client   *fake.Clientset
	writer   *Writer
	recorder record.EventRecorder

	mu        sync.Mutex
	writes    int
	writtenAt map[string]time.Time
}

// withEventStore runs the test in a bubble with a running Writer. prepare may change that first.
func withEventStore(t *testing.T, prepare func(*Writer), test func(t *testing.T, s *eventStore)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		//nolint:staticcheck // NewClientset computes managed fields, which takes most of the time here.
		s := &eventStore{t: t, client: fake.NewSimpleClientset(), writtenAt: map[string]time.Time{}}
		store := clienttesting.ObjectReaction(s.client.Tracker())
		s.client.PrependReactor("*", "events", func(action clienttesting.Action) (bool, runtime.Object, error) {
			handled, object, err := store(action)
			if event, written := object.(*corev1.Event); written && err == nil {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.writes++
				s.writtenAt[event.Name] = time.Now()
			}
			return handled, object, err
		})

		ctx, cancel := context.WithCancel(t.Context())
		s.writer = NewWriter(ctx, s.client)
		s.recorder = s.writer.QuietRecorder("us")
		if prepare != nil {
			prepare(s.writer)
		}
		var running sync.WaitGroup
		running.Go(func() { _ = s.writer.Run(ctx) })
		defer running.Wait()
		defer cancel()
		test(t, s)
	})
}

// fail records a failure of the claims c0, c1 and so on.
func (s *eventStore) fail(claims int, message string) {
	for i := range claims {
		s.recorder.Event(eventClaim(fmt.Sprint("c", i)), corev1.EventTypeWarning, "ProvisioningFailed", message)
	}
}

// writesDuring lets the time pass, and returns the number of writes since its last call.
func (s *eventStore) writesDuring(d time.Duration) int {
	synctest.Sleep(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	writes := s.writes
	s.writes = 0
	return writes
}

// unexpired returns the stored events by the name of their object.
func (s *eventStore) unexpired() map[string][]*corev1.Event {
	list, err := s.client.CoreV1().Events("ns").List(s.t.Context(), metav1.ListOptions{})
	if err != nil {
		s.t.Fatal(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	byObject := map[string][]*corev1.Event{}
	for _, event := range list.Items {
		if time.Since(s.writtenAt[event.Name]) < time.Hour {
			byObject[event.InvolvedObject.Name] = append(byObject[event.InvolvedObject.Name], &event)
		}
	}
	return byObject
}

func TestRepeatsShareARateAndKeepTheirCount(t *testing.T) {
	withEventStore(t, nil, func(t *testing.T, s *eventStore) {
		const claims, attempts = 200, 10
		s.fail(claims, "backend is down")
		if first := s.writesDuring(0); first != claims {
			t.Errorf("%d first events were written at once, want %d", first, claims)
		}

		for range attempts - 1 {
			s.fail(claims, "backend is down")
		}
		if repeats := s.writesDuring(10 * time.Second); repeats > repeatBurst+10*repeatQPS+1 {
			t.Errorf("%d writes in ten seconds", repeats)
		}

		s.writesDuring(time.Minute)
		for claim, events := range s.unexpired() {
			if len(events) != 1 || events[0].Count != attempts {
				t.Fatalf("events of %s: %v, want one with the count %d", claim, events, attempts)
			}
		}
	})
}

func withoutRepeats(w *Writer) { w.repeats.limiter = flowcontrol.NewFakeNeverRateLimiter() }

func TestWhatCountsAsARepeat(t *testing.T) {
	withEventStore(t, withoutRepeats, func(t *testing.T, s *eventStore) {
		claim, pod := eventClaim("c"), &corev1.Pod{Namespace: "ns", Name: "sidecar"}
		pv := &corev1.PersistentVolume{Name: "pv"}
		for _, tc := range []struct {
			object          runtime.Object
			reason, message string
			written         bool
		}{
			{claim, "ProvisioningFailed", "throttled, request ID: 1b4e28ba-cafe", true},
			{claim, "ProvisioningFailed", "throttled, request ID: 0016d3cc-beef", false},
			{claim, "ProvisioningFailed", "quota exceeded, request ID: 0016d3cc-beef", true},
			{claim, "OperationNotRecorded", "quota exceeded, request ID: 0016d3cc-beef", true},
			{pv, "VolumeFailedDelete", "busy", true},
			{pv, "VolumeFailedDelete", "busy", false},
			{pod, "VolumeKept", "volume pvc-1 is kept", true},
			{pod, "VolumeKept", "volume pvc-2 is kept", true},
		} {
			s.recorder.Event(tc.object, corev1.EventTypeWarning, tc.reason, tc.message)
			if written := s.writesDuring(time.Second) > 0; written != tc.written {
				t.Errorf("%s %q: written %t, want %t", tc.reason, tc.message, written, tc.written)
			}
		}
	})
}

func TestSuccessAndFlushDropHeldRepeats(t *testing.T) {
	withEventStore(t, withoutRepeats, func(t *testing.T, s *eventStore) {
		s.fail(1, "backend is down")
		s.fail(1, "backend is down")
		s.recorder.Event(eventClaim("c0"), corev1.EventTypeNormal, wellknown.EventProvisioningSucceeded, "done")
		if writes := s.writesDuring(time.Hour); writes != 2 {
			t.Errorf("%d writes, want the first failure and the success", writes)
		}

		s.fail(1, "another cause")
		s.fail(1, "another cause")
		if err := s.writer.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		if writes := s.writesDuring(time.Hour); writes != 1 {
			t.Errorf("%d writes, want only the first failure", writes)
		}
		if left := len(s.writer.repeats.objects); left != 0 {
			t.Errorf("%d objects are still remembered", left)
		}
	})
}

// The rate is lowered until a round takes three hours, as it does with tens of thousands of claims.
func TestEachFailingClaimKeepsAWarningInALongOutage(t *testing.T) {
	t.Parallel()
	const claims = 50
	slowRounds := func(w *Writer) {
		w.repeats.limiter = flowcontrol.NewTokenBucketRateLimiter(claims/float32(3*time.Hour/time.Second), 1)
	}
	namesCause := func(e *corev1.Event) bool {
		return e.Type == corev1.EventTypeWarning && e.Reason == "ProvisioningFailed" && strings.Contains(e.Message, "backend is down")
	}
	for _, retryMax := range []time.Duration{5 * time.Minute, 30 * time.Minute} {
		t.Run(retryMax.String(), func(t *testing.T) {
			withEventStore(t, slowRounds, func(t *testing.T, s *eventStore) {
				for elapsed := time.Duration(0); elapsed < 4*time.Hour; elapsed += 5 * time.Minute {
					if elapsed%retryMax == 0 {
						s.fail(claims, fmt.Sprint("backend is down, request ", int(elapsed.Seconds())))
					}
					s.writesDuring(5 * time.Minute)

					events := s.unexpired()
					for i := range claims {
						if !slices.ContainsFunc(events[fmt.Sprint("c", i)], namesCause) {
							t.Fatalf("after %s, claim %d has no Warning", elapsed, i)
						}
					}
				}
			})
		})
	}
}

func TestEventAfterADroppedOneIsNoRepeat(t *testing.T) {
	t.Parallel()
	hasRoom, enqueued := false, 0
	r := newRepeats(func(*pendingEvent) bool { enqueued++; return hasRoom })
	r.limiter = flowcontrol.NewFakeNeverRateLimiter()
	event := &corev1.Event{InvolvedObject: corev1.ObjectReference{Kind: "PersistentVolumeClaim"}}

	r.add(event)
	hasRoom = true
	r.add(event)
	r.add(event)
	if enqueued != 2 {
		t.Errorf("%d events reached the backlog, want the dropped one and the next", enqueued)
	}
}

func TestOneTimeWarningsInABurstAreAllWritten(t *testing.T) {
	withEventStore(t, nil, func(t *testing.T, s *eventStore) {
		const claims = 30
		const warningsEach = 3
		for i := range claims {
			claim := eventClaim(fmt.Sprint("c", i))
			for pv := range warningsEach {
				s.recorder.Eventf(claim, corev1.EventTypeWarning, "VolumeNotRebound", "pv-%d is too small", pv)
			}
			s.recorder.Event(claim, corev1.EventTypeNormal, wellknown.EventProvisioningSucceeded, "done")
		}

		if warnings := s.writesDuring(time.Minute) - claims; warnings != claims*warningsEach {
			t.Errorf("%d Warnings were written, want %d", warnings, claims*warningsEach)
		}
	})
}

// expectCause fails the test unless the newest event of each of the claims c0, c1 and so on has the cause.
func (s *eventStore) expectCause(claims int, cause string) {
	s.t.Helper()
	events := s.unexpired()
	byTime := func(a, b *corev1.Event) int { return a.LastTimestamp.Compare(b.LastTimestamp.Time) }
	for i := range claims {
		if newest := slices.MaxFunc(events[fmt.Sprint("c", i)], byTime); !strings.Contains(newest.Message, cause) {
			s.t.Fatalf("the newest event of claim %d is %q, want %q", i, newest.Message, cause)
		}
	}
}

func TestOldCauseDoesNotOverwriteTheNewOne(t *testing.T) {
	withEventStore(t, nil, func(t *testing.T, s *eventStore) {
		const claims = 2 * repeatBurst
		for attempt := range 12 { // client-go combines the last ones.
			s.writesDuring(time.Minute)
			s.fail(claims, fmt.Sprint("backend is down, request ", attempt))
		}
		if writes := s.writesDuring(time.Second); writes >= claims {
			t.Fatalf("%d writes, so no repeat is held", writes)
		}

		s.fail(claims, "wrong password")
		s.writesDuring(time.Minute)
		s.expectCause(claims, "wrong password")
	})
}

func TestEventsOfAnotherReasonOrSourceKeepAHeldRepeat(t *testing.T) {
	withEventStore(t, withoutRepeats, func(t *testing.T, s *eventStore) {
		s.fail(1, "backend is down")
		s.fail(1, "backend is down")
		s.recorder.Event(eventClaim("c0"), corev1.EventTypeNormal, "Provisioning", "begun")
		s.writer.QuietRecorder("other").Event(eventClaim("c0"), corev1.EventTypeWarning, "ProvisioningFailed", "a report")
		s.writesDuring(time.Second)

		if writes := s.writesDuring(time.Hour); writes != 1 {
			t.Errorf("%d writes, want that of the held repeat", writes)
		}
	})
}

func TestNewCausePassesTheSpamFilter(t *testing.T) {
	withEventStore(t, nil, func(t *testing.T, s *eventStore) {
		writes := 0
		for range 40 {
			s.fail(1, "backend is down")
			writes += s.writesDuring(time.Second)
		}
		if writes != 25 {
			t.Fatalf("%d writes of one error, want the 25 that the spam filter allows", writes)
		}

		s.fail(1, "wrong password")
		s.writesDuring(time.Second)
		s.expectCause(1, "wrong password")

		s.fail(1, "backend is down")
		s.fail(1, "wrong password")
		if writes := s.writesDuring(time.Second); writes != 0 {
			t.Errorf("%d writes of alternating errors, want none", writes)
		}

		for n := range 2 * maxGroups {
			s.fail(1, "request x"+strings.Repeat("x", n))
		}
		if writes := s.writesDuring(time.Second); writes != maxGroups-2 {
			t.Errorf("%d writes of errors that always differ, want %d", writes, maxGroups-2)
		}
	})
}

func (s *eventStore) warnOnLease(name, message string) {
	s.recorder.Event(&corev1.ObjectReference{Kind: "Lease", Namespace: "ns", Name: name}, corev1.EventTypeWarning, "ProvisioningFailed", message)
}

func TestFailuresOnLeasesShareTheRateOfRepeats(t *testing.T) {
	withEventStore(t, withoutRepeats, func(t *testing.T, s *eventStore) {
		for range 10 {
			s.warnOnLease("op-0", provisioning.FailureNotice("pvc-1", "timed out"))
		}
		if writes := s.writesDuring(time.Minute); writes != 1 {
			t.Errorf("got %d writes, want only the first", writes)
		}
	})
}

func TestReusedLeaseKeepsEveryReport(t *testing.T) {
	withEventStore(t, nil, func(t *testing.T, s *eventStore) {
		const operations = 2 * spamBurst
		for i := range operations {
			volume := fmt.Sprint("pvc-", i)
			s.warnOnLease("op-0", provisioning.FailureNotice(volume, "timed out"))
			s.warnOnLease("op-0", provisioning.ReportNotice{Reason: "failed", Volume: volume, Driver: "d"}.String())
		}
		s.writesDuring(time.Minute)

		reports := slices.DeleteFunc(s.unexpired()["op-0"], func(e *corev1.Event) bool { return !strings.HasPrefix(e.Message, "Report") })
		if len(reports) != operations {
			t.Errorf("got %d reports, want %d", len(reports), operations)
		}
	})
}

func TestPodKeepsEveryReportOfAnOperation(t *testing.T) {
	t.Parallel()
	const volumes = 30
	for name, tc := range map[string]struct {
		reason, format string
		want           int
	}{
		"reports of operations": {"ProvisioningFailed", provisioning.ReportNotice{Reason: "unrecorded", Volume: "pvc-%d", Driver: "d"}.String(), volumes},
		"reports of PVs":        {"VolumeKept", provisioning.ReportNotice{Reason: "kept", Volume: "pvc-%d", Driver: "d"}.String(), 10},
		"other events":          {"ProvisioningFailed", "failure %d", 10},
	} {
		t.Run(name, func(t *testing.T) {
			withEventStore(t, nil, func(t *testing.T, s *eventStore) {
				pod := &corev1.ObjectReference{Kind: "Pod", Namespace: "ns", Name: "sidecar"}
				for i := range volumes {
					s.recorder.Eventf(pod, corev1.EventTypeWarning, tc.reason, tc.format, i)
				}
				s.writesDuring(time.Second)

				if got := len(s.unexpired()["sidecar"]); got != tc.want {
					t.Errorf("got %d events, want %d", got, tc.want)
				}
			})
		})
	}
}
