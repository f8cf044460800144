package events

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

var (
	errUnavailable = apierrors.NewServiceUnavailable("no backend")
	errWebhook     = apierrors.NewInternalError(errors.New("failed calling webhook"))
)

// troubledServer is an API server that can fail events, with a Writer that sends to it.
type troubledServer struct {
	*testing.T
	writer *Writer

	mu sync.Mutex
	// answer returns the error for an event. If it is nil, all events are stored.
	answer   func(*corev1.Event) error
	requests int
	stored   int
}

// withTroubledServer runs test in simulated time.
func withTroubledServer(t *testing.T, test func(s *troubledServer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset()
		ctx, _ := logged(t)
		s := &troubledServer{T: t, writer: NewWriter(ctx, client)}
		client.PrependReactor("create", "events", s.react)
		go func() { _ = s.writer.Run(ctx) }() // The tests count the events themselves.
		test(s)
	})
}

func (s *troubledServer) react(action clienttesting.Action) (bool, runtime.Object, error) {
	event := action.(clienttesting.CreateAction).GetObject().(*corev1.Event)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	if s.answer != nil {
		if err := s.answer(event); err != nil {
			return true, nil, err
		}
	}
	s.stored++
	return true, event, nil
}

func (s *troubledServer) answerWith(answer func(*corev1.Event) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = answer
}

func (s *troubledServer) failAll(err error) { s.answerWith(func(*corev1.Event) error { return err }) }

// failByPrefix acts as a webhook that fails the events whose "namespace/name" has the prefix.
func (s *troubledServer) failByPrefix(prefix string) {
	s.answerWith(func(event *corev1.Event) error {
		if strings.HasPrefix(event.Namespace+"/"+event.InvolvedObject.Name, prefix) {
			return errWebhook
		}
		return nil
	})
}

func (s *troubledServer) recordOnPVs(count int) {
	for i := range count {
		pv := &corev1.PersistentVolume{Name: fmt.Sprint("pv", i)}
		s.writer.QuietRecorder("us").Event(pv, corev1.EventTypeNormal, "VolumeDelete", "waiting")
	}
}

func (s *troubledServer) recordOnClaim(namespace, name string) {
	claim := &corev1.PersistentVolumeClaim{Namespace: namespace, Name: name}
	s.writer.QuietRecorder("us").Event(claim, corev1.EventTypeNormal, wellknown.EventProvisioningSucceeded, "done")
}

// requestsDuring lets the time pass, and returns the number of requests since its last call.
func (s *troubledServer) requestsDuring(d time.Duration) int {
	synctest.Sleep(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	requests := s.requests
	s.requests = 0
	return requests
}

func (s *troubledServer) wantStoredAfter(d time.Duration, want int) {
	s.Helper()
	synctest.Sleep(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stored != want {
		s.Errorf("%d events are stored after %s, want %d", s.stored, d, want)
	}
}

func TestMassDeletionSparesAFailingServer(t *testing.T) {
	t.Parallel()
	const pvs = 400
	for _, outage := range []time.Duration{45 * time.Second, 30 * time.Minute} {
		t.Run(outage.String(), func(t *testing.T) {
			t.Parallel()
			withTroubledServer(t, func(s *troubledServer) {
				s.failAll(errUnavailable)
				s.recordOnPVs(pvs)
				failed := s.requestsDuring(outage)
				s.Logf("%d requests during the outage", failed)

				s.failAll(nil)
				s.wantStoredAfter(pauseMax, pvs)
				if total := failed + s.requestsDuring(time.Hour); total >= 2*pvs {
					s.Errorf("%d requests during and after the outage, want fewer than two for each of %d PVs", total, pvs)
				}
			})
		})
	}
}

func TestAllNamespacesShareThePause(t *testing.T) {
	t.Parallel()
	withTroubledServer(t, func(s *troubledServer) {
		const namespaces = 400
		s.failAll(errUnavailable)
		for i := range namespaces {
			s.recordOnClaim(fmt.Sprint("ns", i), "c")
		}
		if got, want := s.requestsDuring(45*time.Second), namespaces+4; got != want {
			s.Errorf("%d requests, want %d: one for each namespace, and four trials", got, want)
		}

		s.failAll(nil)
		s.wantStoredAfter(pauseMax, namespaces)
	})
}

// Each node of a cluster may have such an event.
func TestRetriesOfASingleEventBecomeRare(t *testing.T) {
	t.Parallel()
	withTroubledServer(t, func(s *troubledServer) {
		s.failAll(errWebhook)
		s.recordOnPVs(1)
		if got := s.requestsDuring(45 * time.Second); got != 5 {
			s.Errorf("%d requests in the first 45 seconds, want 5", got)
		}
		if got := s.requestsDuring(2 * time.Minute); got != 4 {
			s.Errorf("%d requests in the next two minutes, want 4", got)
		}
	})
}

func TestFailingEventsDelayNoOthers(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		failing   string
		pvs       int
		namespace string
	}{
		"the namespace of all PVs fails": {"default/", 400, "other"},
		"only the PVs in it fail":        {"default/pv", 400, "default"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withTroubledServer(t, func(s *troubledServer) {
				s.failByPrefix(tc.failing)
				s.recordOnPVs(tc.pvs)
				for i := range 5 {
					synctest.Sleep(100 * time.Second)
					s.recordOnClaim(tc.namespace, fmt.Sprint("c", i))
					s.wantStoredAfter(0, i+1)
				}
			})
		})
	}
}

func TestOneFailingObjectDoesNotDelayItsNamespace(t *testing.T) {
	t.Parallel()
	withTroubledServer(t, func(s *troubledServer) {
		s.failByPrefix("ns/bad")
		s.recordOnClaim("ns", "bad")
		synctest.Sleep(100 * time.Second)

		s.recordOnClaim("ns", "good")
		s.wantStoredAfter(0, 1)
	})
}

func TestFailingEventsDoNotTakeAllTrials(t *testing.T) {
	t.Parallel()
	recordBadEvents := func(s *troubledServer) {
		for i := range 400 {
			s.recordOnClaim("ns", fmt.Sprint("bad", i))
		}
		synctest.Sleep(100 * time.Second)
	}

	t.Run("another namespace has failed once", func(t *testing.T) {
		t.Parallel()
		withTroubledServer(t, func(s *troubledServer) {
			s.failAll(errUnavailable)
			recordBadEvents(s)
			s.recordOnClaim("other", "good")
			synctest.Wait()

			s.failByPrefix("ns/")
			s.wantStoredAfter(2*pauseMax, 1)
		})
	})
	t.Run("a new event of the same namespace", func(t *testing.T) {
		t.Parallel()
		withTroubledServer(t, func(s *troubledServer) {
			s.failByPrefix("ns/bad")
			recordBadEvents(s)

			s.recordOnClaim("ns", "good")
			s.wantStoredAfter(pauseMax, 1)
		})
	})
}

func TestRefusalEndsThePause(t *testing.T) {
	t.Parallel()
	withTroubledServer(t, func(s *troubledServer) {
		s.failAll(errUnavailable)
		s.recordOnPVs(400)
		synctest.Sleep(45 * time.Second)

		s.failAll(apierrors.NewBadRequest("the webhook denied the request"))
		synctest.Sleep(pauseMax)
		if got := s.writer.backlog.len(); got != 0 {
			s.Errorf("%d events are still waiting", got)
		}
	})
}

func TestShutdownDoesNotWaitForThePause(t *testing.T) {
	t.Parallel()
	withTroubledServer(t, func(s *troubledServer) {
		const pvs = 400
		s.failAll(errUnavailable)
		s.recordOnPVs(pvs)
		synctest.Sleep(45 * time.Second) // The next trial is 15 seconds away.

		s.failAll(nil)
		ctx, cancel := context.WithTimeout(s.Context(), 100*time.Millisecond)
		defer cancel()
		if err := s.writer.Flush(ctx); err != nil {
			s.Error(err)
		}
		s.wantStoredAfter(0, pvs)
	})
}

func TestFailingNamespaceLeavesTheBacklog(t *testing.T) {
	t.Parallel()
	withTroubledServer(t, func(s *troubledServer) {
		s.failByPrefix("default/")
		s.recordOnPVs(400)
		synctest.Sleep(maxHeldAge + pauseMax)
		if got := s.writer.backlog.len(); got != 0 {
			s.Errorf("%d events still take room from other namespaces", got)
		}
	})
}
