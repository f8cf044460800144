package election

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationv1client "k8s.io/client-go/kubernetes/typed/coordination/v1"
)

// line is a client of the lease server that can delay responses to updates, and lose its connection.
type line struct {
	*leaseServer
	late time.Duration
	cut  atomic.Bool
}

func (l *line) Leases(string) coordinationv1client.LeaseInterface { return l }

// pass blocks until the request's deadline if the connection is lost.
func (l *line) pass(ctx context.Context) error {
	if l.cut.Load() {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (l *line) Get(ctx context.Context, name string, o metav1.GetOptions) (*coordinationv1.Lease, error) {
	if err := l.pass(ctx); err != nil {
		return nil, err
	}
	return l.leaseServer.Get(ctx, name, o)
}

func (l *line) Update(ctx context.Context, lease *coordinationv1.Lease, o metav1.UpdateOptions) (*coordinationv1.Lease, error) {
	if err := l.pass(ctx); err != nil {
		return nil, err
	}
	updated, err := l.leaseServer.Update(ctx, lease, o)
	select {
	case <-time.After(l.late):
		return updated, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Calls in flight end before another process may lead. The lease counts from the time when a renewal was sent, not from its
// response.
func TestCallsEndBeforeTheLeaseExpires(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ renewDeadline, late time.Duration }{
		"the defaults":                         {renewDeadline: 10 * time.Second},
		"the elector gives up after the lease": {renewDeadline: 14 * time.Second},
		"answers are late":                     {renewDeadline: 10 * time.Second, late: 4900 * time.Millisecond},
		"both":                                 {renewDeadline: 14 * time.Second, late: 6 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withServer(t, func(t *testing.T, s *leaseServer) {
				a, b, way := newContender(t, s, "a"), newContender(t, s, "b"), &line{leaseServer: s, late: tc.late}
				a.cfg.Leases, a.cfg.RenewDeadline, a.inCall = way, tc.renewDeadline, time.Hour
				a.start(t)
				within(t, 10*time.Second, "a leads", a.leads)
				b.start(t)
				time.Sleep(21 * time.Second)
				renewed := s.current().Spec.RenewTime.Time
				within(t, 20*time.Second, "a renews", func() bool { return !s.current().Spec.RenewTime.Time.Equal(renewed) })
				way.cut.Store(true)
				within(t, time.Minute, "b leads", b.leads)
				if err := <-a.done; !errors.Is(err, ErrLeaseLost) {
					t.Errorf("a ended with %v, want ErrLeaseLost", err)
				}
				if over := a.cut.Sub(b.began); over > 0 {
					t.Errorf("a's calls in flight went on for %s while b led", over)
				}
				b.stop(t)
			})
		})
	}
}

// slowWrites is a client of the lease server whose writes take effect after some time.
type slowWrites struct {
	*leaseServer
	takes atomic.Int64
}

func (s *slowWrites) Leases(string) coordinationv1client.LeaseInterface { return s }

func (s *slowWrites) wait(ctx context.Context) error {
	select {
	case <-time.After(time.Duration(s.takes.Load())):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (s *slowWrites) Update(ctx context.Context, lease *coordinationv1.Lease, o metav1.UpdateOptions) (*coordinationv1.Lease, error) {
	if err := s.wait(ctx); err != nil {
		return nil, err
	}
	return s.leaseServer.Update(ctx, lease, o)
}

// Each write takes 7 s, before or after it takes effect. The leader keeps its lease against a standby, and calls wait
// for at most the time of a write.
func TestSlowWritesKeepTheLease(t *testing.T) {
	t.Parallel()
	const takes = 7 * time.Second
	for name, client := range map[string]func(*leaseServer) coordinationv1client.LeasesGetter{
		"the answer is late": func(s *leaseServer) coordinationv1client.LeasesGetter { return &line{leaseServer: s, late: takes} },
		"the request is late": func(s *leaseServer) coordinationv1client.LeasesGetter {
			slow := &slowWrites{leaseServer: s}
			slow.takes.Store(int64(takes))
			return slow
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withServer(t, func(t *testing.T, s *leaseServer) {
				s.take("", 1)
				a := newContender(t, s, "a")
				a.cfg.Leases = client(s)
				a.start(t)
				within(t, 8*time.Second, "a leads", a.leads)
				b := newContender(t, s, "b").start(t)
				for range 100 {
					begin := time.Now()
					if err := a.AwaitRenewal(t.Context()); err != nil || time.Since(begin) > takes {
						t.Errorf("AwaitRenewal = %v after %s", err, time.Since(begin))
					}
					if age := time.Since(s.current().Spec.RenewTime.Time); age >= a.cfg.RenewDeadline {
						t.Errorf("a call is allowed with a lease of %s", age)
					}
					time.Sleep(1300 * time.Millisecond)
				}
				if !a.leads() || b.leads() {
					t.Errorf("a leads: %v, b leads: %v", a.leads(), b.leads())
				}
				b.stop(t)
				a.stop(t)
			})
		})
	}
}

func TestOneRenewalMayTakeTheRenewDeadline(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a, slow := newContender(t, s, "a"), &slowWrites{leaseServer: s}
		a.cfg.Leases = slow
		a.start(t)
		time.Sleep(time.Second)
		slow.takes.Store(int64(9900 * time.Millisecond))
		time.Sleep(13 * time.Second)
		slow.takes.Store(0)
		time.Sleep(time.Minute)
		if !a.leads() {
			t.Error("the lease was lost")
		}
		a.stop(t)
	})
}

func TestAwaitRenewalEndsWithTheLease(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := startLeader(t, s)
		s.freeze(true, "update")
		time.Sleep(11 * time.Second)
		if err := a.AwaitRenewal(t.Context()); !errors.Is(err, ErrLeaseLost) {
			t.Errorf("AwaitRenewal = %v, want ErrLeaseLost", err)
		}
		if err := <-a.done; !errors.Is(err, ErrLeaseLost) {
			t.Errorf("Run = %v, want ErrLeaseLost", err)
		}
		if err := a.AwaitRenewal(t.Context()); !errors.Is(err, ErrLeaseLost) {
			t.Errorf("AwaitRenewal after Run = %v, want ErrLeaseLost", err)
		}
	})
}

// Holds returns nil from the acquisition until the renew deadline, the loss or the release of the lease, also while draining.
func TestHolds(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("other", 15)
		a := newContender(t, s, "a")
		a.inCall = 12 * time.Second // of its drain
		a.start(t)
		want := func(holds bool, when string) {
			t.Helper()
			if err := a.Holds(); (err == nil) != holds {
				t.Errorf("%s: Holds = %v, want nil: %v", when, err, holds)
			}
		}
		time.Sleep(10 * time.Second)
		want(false, "a standby")
		within(t, 6*time.Second, "a leads", a.leads)
		for range 10 {
			want(true, "the leader")
			time.Sleep(3 * time.Second)
		}
		within(t, 6*time.Second, "a renews", func() bool { return time.Since(s.current().Spec.RenewTime.Time) < 20*time.Millisecond })
		s.deny(errors.New("connection refused"), "get", "update")
		time.Sleep(9900 * time.Millisecond)
		want(true, "shortly before the renew deadline")
		time.Sleep(200 * time.Millisecond)
		want(false, "after the renew deadline")
		s.deny(nil, "get", "update")
		within(t, 2*time.Second, "a renews again", func() bool { return a.Holds() == nil })
		a.cancel()
		for range 11 {
			time.Sleep(time.Second)
			want(true, "the draining leader")
		}
		if err := <-a.done; err != nil {
			t.Error(err)
		}
		want(false, "after the release")
	})
}

// Holds returns an error after another process has taken the lease, even if the last renewal is recent.
func TestHoldsAfterTheLeaseIsLost(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := newContender(t, s, "a")
		a.inCall = time.Hour
		a.start(t)
		within(t, time.Second, "a leads", a.leads)
		time.Sleep(30 * time.Second)
		s.take("thief", 3600)
		within(t, 6*time.Second, "a has noticed", func() bool { return !a.leads() })
		if err := a.Holds(); !errors.Is(err, ErrLeaseLost) {
			t.Errorf("Holds = %v, want ErrLeaseLost", err)
		}
		if err := <-a.done; !errors.Is(err, ErrLeaseLost) {
			t.Errorf("Run = %v, want ErrLeaseLost", err)
		}
	})
}
