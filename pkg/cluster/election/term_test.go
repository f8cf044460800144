package election

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	coordinationv1client "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/klog/v2/ktesting"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// flaky is a client of the lease server that a test can disturb.
type flaky struct {
	*leaseServer

	own          sync.Mutex    // guards what follows
	answer       time.Duration // how long the answer to an update is under way
	loseCreate   bool          // the answer to the next create is lost
	beforeUpdate func()        // runs before the next update arrives
	beforeWatch  func()        // runs before the next watch begins
	timeouts     []int64       // of the watches, in seconds
	watched      []time.Time   // when watches were begun
}

// do changes or reads the fields.
func (f *flaky) do(what func()) {
	f.own.Lock()
	defer f.own.Unlock()
	what()
}

func (f *flaky) Leases(string) coordinationv1client.LeaseInterface { return f }

func (f *flaky) Update(ctx context.Context, lease *coordinationv1.Lease, o metav1.UpdateOptions) (*coordinationv1.Lease, error) {
	var before func()
	var answer time.Duration
	f.do(func() { before, f.beforeUpdate, answer = f.beforeUpdate, nil, f.answer })
	if before != nil {
		before()
	}
	got, err := f.leaseServer.Update(ctx, lease, o)
	time.Sleep(answer)
	return got, err
}

func (f *flaky) Create(ctx context.Context, lease *coordinationv1.Lease, o metav1.CreateOptions) (*coordinationv1.Lease, error) {
	got, err := f.leaseServer.Create(ctx, lease, o)
	var lose bool
	f.do(func() { lose, f.loseCreate = f.loseCreate && err == nil, f.loseCreate && err != nil })
	if lose {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return got, err
}

func (f *flaky) Watch(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	var before func()
	f.do(func() { before, f.beforeWatch = f.beforeWatch, nil })
	if before != nil {
		before()
	}
	f.do(func() { f.timeouts, f.watched = append(f.timeouts, *o.TimeoutSeconds), append(f.watched, time.Now()) })
	return f.leaseServer.Watch(ctx, o)
}

// newFlaky returns a contender with a flaky client.
func newFlaky(t *testing.T, s *leaseServer, identity string) (*contender, *flaky) {
	t.Helper()
	c, f := newContender(t, s, identity), &flaky{leaseServer: s}
	c.cfg.Leases = f
	return c, f
}

// A renewal counts from the time when it was sent, not from its response.
func TestRenewalCountsFromItsSending(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a, way := newFlaky(t, s, "a")
		a.start(t)
		within(t, time.Second, "a leads", a.leads)
		way.do(func() { way.answer = 4 * time.Second })
		before := s.current().ResourceVersion
		within(t, 10*time.Second, "a renews", func() bool { return s.current().ResourceVersion != before })
		sent := time.Now()
		time.Sleep(4500 * time.Millisecond)
		if _, renewed := a.state(); renewed.After(sent) || sent.Sub(renewed) > 20*time.Millisecond {
			t.Errorf("renewed %s after the request was sent, want 0s", renewed.Sub(sent))
		}
		way.do(func() { way.answer = 0 })
		a.stop(t)
	})
}

// A leader creates a deleted lease again, and keeps it if the response is lost.
func TestLostResponseToCreate(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a, way := newFlaky(t, s, "a")
		a.start(t)
		within(t, time.Second, "a leads", a.leads)
		way.do(func() { way.loseCreate = true })
		s.remove()
		within(t, 10*time.Second, "the lease is there", func() bool { return s.holder() == "a" })
		time.Sleep(time.Minute)
		if !a.leads() || s.holder() != "a" {
			t.Errorf("holder %q, a leads: %v (%v)", s.holder(), a.leads(), a.cause)
		}
		if _, err := a.end(t); err != nil || s.holder() != "" {
			t.Errorf("holder %q after the stop, error %v", s.holder(), err)
		}
	})
}

// If the response to a create is lost, and another process has created the lease, the lease is lost.
func TestLostResponseToCreateAndAnotherLeader(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a, way := newFlaky(t, s, "a")
		a.start(t)
		within(t, time.Second, "a leads", a.leads)
		way.do(func() { way.loseCreate = true })
		s.remove()
		within(t, 10*time.Second, "the lease is there", func() bool { return s.holder() == "a" })
		s.take("thief", 3600)
		within(t, time.Minute, "a stops", func() bool { return !a.leads() })
		if err := <-a.done; !errors.Is(err, ErrLeaseLost) {
			t.Errorf("ended with %v, want ErrLeaseLost", err)
		}
		if s.holder() != "thief" {
			t.Errorf("holder %q, want the thief untouched", s.holder())
		}
	})
}

// The release is retried after a conflict.
func TestReleaseRetriesAfterConflict(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		disturb func(s *leaseServer)
		want    string // holder at the end
	}{
		"our own late renewal": {func(s *leaseServer) { s.take("a", 15) }, ""},
		"somebody's label":     {func(s *leaseServer) { s.edit(func(l *coordinationv1.Lease) { l.Labels["x"] = "y" }) }, ""},
		"another holder":       {func(s *leaseServer) { s.take("thief", 15) }, "thief"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withServer(t, func(t *testing.T, s *leaseServer) {
				a, way := newFlaky(t, s, "a")
				a.start(t)
				within(t, time.Second, "a leads", a.leads)
				way.do(func() { way.beforeUpdate = func() { tc.disturb(s) } })
				if took, err := a.end(t); err != nil || took > 10*time.Millisecond {
					t.Errorf("ended after %s with %v, want at once and nil", took, err)
				}
				if got := s.holder(); got != tc.want {
					t.Errorf("holder %q, want %q", got, tc.want)
				}
			})
		})
	}
}

// The lease is released after work has panicked.
func TestLeaseIsReleasedAfterPanic(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		_, ctx := ktesting.NewTestContext(t)
		err := newContender(t, s, "a").Run(ctx, func(_, _ context.Context) error { panic("work") })
		if _, panicked := errors.AsType[*loop.PanicError](err); !panicked || s.holder() != "" {
			t.Errorf("Run = %v, the holder is %q; want the panic and a free lease", err, s.holder())
		}
	})
}

// While the API server is unavailable, no work starts after the renew deadline, calls in flight end before the lease expires, and
// Run returns ErrLeaseLost.
func TestLeaseIsLostWhenItCannotBeRenewed(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := newContender(t, s, "a")
		a.inCall = time.Hour
		a.start(t)
		within(t, time.Second, "a leads", a.leads)
		time.Sleep(31 * time.Second)
		begin := time.Now()
		s.deny(errors.New("connection refused"), "get", "update", "watch", "create")
		time.Sleep(10 * time.Second)
		closed, cancel := context.WithTimeout(t.Context(), time.Nanosecond)
		defer cancel()
		if a.Gate(closed) == nil {
			t.Error("new work may begin although the lease was not renewed within the renew deadline")
		}
		err := <-a.done
		took := time.Since(begin)
		if !errors.Is(err, ErrLeaseLost) || took > 15*time.Second {
			t.Errorf("ended after %s with %v, want ErrLeaseLost within 15s", took, err)
		}
		if !errors.Is(a.cause, ErrLeaseLost) {
			t.Errorf("cause of the stop %v, want ErrLeaseLost", a.cause)
		}
		if a.cut.After(begin.Add(15 * time.Second)) {
			t.Errorf("calls in flight were cut %s after the last renewal, want before others may lead", a.cut.Sub(begin))
		}
	})
}

// During a short outage Gate blocks, and the lease is kept.
func TestLeaseIsKeptDuringShortOutage(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := startLeader(t, s)
		for range 5 {
			s.deny(errors.New("connection refused"), "get", "update")
			time.Sleep(8900 * time.Millisecond) // so that it does not end in the moment of a try
			s.deny(nil, "get", "update")
			if err := a.Gate(t.Context()); err != nil {
				t.Error(err)
			}
			time.Sleep(20 * time.Second)
		}
		if !a.leads() {
			t.Error("the lease was lost")
		}
		a.stop(t)
	})
}

// The lease is kept if one request hangs.
func TestLeaseIsKeptDespiteHangingRequest(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := startLeader(t, s)
		time.Sleep(4 * time.Second)
		s.freeze(true, "update")
		time.Sleep(6 * time.Second)
		s.freeze(false, "update")
		time.Sleep(time.Minute)
		if !a.leads() || a.Healthy() != nil {
			t.Error("the lease was lost")
		}
		a.stop(t)
	})
}

// If another process has taken the lease, Run returns at the next renewal and does not change the lease.
func TestLeaseHeldByAnotherProcessIsLost(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := newContender(t, s, "a")
		a.inCall = time.Hour
		a.start(t)
		within(t, time.Second, "a leads", a.leads)
		time.Sleep(30 * time.Second)
		s.take("thief", 3600)
		begin := time.Now()
		err := <-a.done
		if !errors.Is(err, ErrLeaseLost) || time.Since(begin) > 11*time.Second {
			t.Errorf("ended after %s with %v, want ErrLeaseLost within retry period and grace", time.Since(begin), err)
		}
		if got := a.cut.Sub(a.stopped).Round(time.Second); got != 5*time.Second {
			t.Errorf("calls in flight had %s, want 5s", got)
		}
		if !strings.Contains(a.cause.Error(), "thief") || !strings.Contains(err.Error(), "thief") {
			t.Errorf("cause %q and error %q do not both name the holder", a.cause, err)
		}
		if s.holder() != "thief" {
			t.Errorf("holder %q, want the thief untouched", s.holder())
		}
	})
}
