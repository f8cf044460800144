package election

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

func TestFirstContenderCreatesTheLease(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := newContender(t, s, "a").start(t)
		within(t, 100*time.Millisecond, "a leads", a.leads)
		lease := s.current()
		if *lease.Spec.HolderIdentity != "a" || *lease.Spec.LeaseDurationSeconds != 15 || lease.Labels["a"] != "b" {
			t.Errorf("lease %+v with labels %v, want holder a for 15 s with label a=b", lease.Spec, lease.Labels)
		}
		if lease.Name != "mock-csi-test" || lease.Namespace != "ns" {
			t.Errorf("lease %s/%s, want ns/mock-csi-test", lease.Namespace, lease.Name)
		}
		if !a.Leading() || a.Healthy() != nil || a.Gate(t.Context()) != nil {
			t.Error("a leader that renews is leading, healthy and lets work through")
		}
		if _, err := a.end(t); err != nil {
			t.Errorf("Run = %v, want nil after a stop", err)
		}
	})
}

// Each renewal sets the labels again and keeps others.
func TestLabelsAreSetOnEachUpdate(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := startLeader(t, s)
		s.edit(func(l *coordinationv1.Lease) { l.Labels = map[string]string{"theirs": "x"} })
		time.Sleep(12 * time.Second)
		if got := s.current().Labels; got["a"] != "b" || got["theirs"] != "x" {
			t.Errorf("labels %v, want theirs and ours", got)
		}
		a.stop(t)
	})
}

// During a graceful shutdown the lease is renewed until work has returned, and then released. The standby leads at once.
func TestReleasedLeaseIsAcquiredAtOnce(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := newContender(t, s, "a")
		a.inCall = 18 * time.Second // longer than the lease
		a.start(t)
		within(t, time.Second, "a leads", a.leads)
		b := newContender(t, s, "b").start(t)
		time.Sleep(time.Minute)
		if b.leads() || b.Leading() {
			t.Fatal("b leads beside a")
		}
		took, err := a.end(t)
		if err != nil || took < 18*time.Second || took > 19*time.Second {
			t.Errorf("a ended after %s with %v, want its call to be finished and nil", took, err)
		}
		if !a.cut.IsZero() {
			t.Error("the call in flight was cut")
		}
		if took := within(t, 2*time.Second, "b leads", b.leads); took > 100*time.Millisecond {
			t.Errorf("b leads %s after the release", took)
		}
		if b.began.Before(a.stopped.Add(18 * time.Second)) {
			t.Error("b began before a had drained")
		}
		b.stop(t)
		if got := s.holder(); got != "" {
			t.Errorf("lease is held by %q after all have stopped", got)
		}
	})
}

func TestAReleasedLeaseNamesItsLastHolder(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		startLeader(t, s).stop(t)
		if last := s.current().Annotations[wellknown.AnnLastHolder]; last != "a" || s.holder() != "" {
			t.Errorf("holder %q, last holder %q; want none and a", s.holder(), last)
		}
		b := newContender(t, s, "b").start(t)
		within(t, time.Second, "b leads", b.leads)
		if last, ok := s.current().Annotations[wellknown.AnnLastHolder]; ok {
			t.Errorf("a held lease names the last holder %q", last)
		}
		b.stop(t)
	})
}

// The drain ends after DrainTimeout, and the lease is released.
func TestDrainIsBounded(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := newContender(t, s, "a")
		a.inCall = time.Hour
		a.start(t)
		within(t, time.Second, "a leads", a.leads)
		took, err := a.end(t)
		if err != nil || took.Round(time.Second) != 20*time.Second {
			t.Errorf("ended after %s with %v, want 20s and nil", took, err)
		}
		if s.holder() != "" {
			t.Error("the lease was not released")
		}
	})
}

// If work does not return, the lease is not released and expires.
func TestLeaseOfHangingWorkIsNotReleased(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := newContender(t, s, "a")
		ctx, cancel := context.WithCancel(t.Context())
		hang := make(chan struct{})
		done := make(chan error, 1)
		go func() { done <- a.Run(ctx, func(_, _ context.Context) error { <-hang; return nil }) }()
		within(t, time.Second, "a leads", a.Leading)
		cancel()
		begin := time.Now()
		err := <-done
		if err == nil || time.Since(begin) != 25*time.Second {
			t.Errorf("ended after %s with %v, want an error after 25s", time.Since(begin), err)
		}
		if s.holder() != "a" {
			t.Error("the lease was released while work was going on")
		}
		close(hang)
	})
}

// A standby stops at once and does not write the lease.
func TestStandbyStopsAtOnce(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("other", 3600)
		a := newContender(t, s, "a").start(t)
		time.Sleep(30 * time.Second)
		took, err := a.end(t)
		if err != nil || took > 10*time.Millisecond {
			t.Errorf("ended after %s with %v, want at once and nil", took, err)
		}
		for _, request := range s.asked() {
			if strings.HasPrefix(request, "update") || strings.HasPrefix(request, "create") {
				t.Errorf("a standby asked to %s", request)
			}
		}
		if a.terms != 0 {
			t.Error("a standby worked")
		}
	})
}

// While the lease is held, a standby reads it once and then watches it.
func TestStandbySendsNoRequests(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("other", 15)
		a := newContender(t, s, "a").start(t)
		for range 60 {
			time.Sleep(5 * time.Second)
			s.take("other", 15)
		}
		got := s.asked()
		slices.Sort(got)
		if want := []string{"get", "watch"}; !slices.Equal(got, want) {
			t.Errorf("requests in 5 minutes %q, want %q", got, want)
		}
		a.stop(t)
	})
}

// If the context ends during the request that acquires the lease, the lease is released.
func TestStopWhileAcquiringTheLease(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.freeze(true, "create")
		a := newContender(t, s, "a").start(t)
		time.Sleep(time.Second)
		go func() {
			time.Sleep(500 * time.Millisecond)
			s.freeze(false, "create")
		}()
		took, err := a.end(t)
		if err != nil || took > time.Second {
			t.Errorf("ended after %s with %v", took, err)
		}
		if s.holder() != "" || a.terms != 0 {
			t.Errorf("holder %q after %d terms, want none", s.holder(), a.terms)
		}
	})
}

// Contenders stop one after the other. At most one leads at any time, and there is always a next leader.
func TestNeverTwoLeaders(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		var all []*contender
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			all = append(all, newContender(t, s, name).start(t))
		}
		leader := func() (found *contender) {
			for _, c := range all {
				if c.leads() {
					if found != nil {
						t.Fatal("two lead")
					}
					found = c
				}
			}
			return found
		}
		for len(all) > 0 {
			within(t, 15*time.Second, "somebody leads", func() bool { return leader() != nil })
			c := leader()
			time.Sleep(17 * time.Second)
			if leader() != c {
				t.Fatal("the leader changed without a reason")
			}
			c.stop(t)
			all = slices.DeleteFunc(all, func(x *contender) bool { return x == c })
		}
		if s.holder() != "" {
			t.Errorf("holder %q at the end", s.holder())
		}
	})
}

func TestLeaseIsReleasedWhenWorkReturns(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := newContender(t, s, "a")
		broken := errors.New("broken")
		if err := a.Run(t.Context(), func(_, _ context.Context) error { return broken }); !errors.Is(err, broken) {
			t.Errorf("Run = %v, want what work returned", err)
		}
		if s.holder() != "" || a.Leading() {
			t.Errorf("holder %q, leading %v, want a released lease", s.holder(), a.Leading())
		}
	})
}

// A leader that hangs becomes unhealthy 35 s after its last renewal.
func TestHealthy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newContender(t, newLeaseServer(), "a").Leader
		l.setLeading(true)
		l.noteRenewal(time.Now())
		time.Sleep(35 * time.Second)
		if err := l.Healthy(); err != nil {
			t.Errorf("unhealthy after 35 s: %v", err)
		}
		time.Sleep(time.Millisecond)
		if err := l.Healthy(); err == nil || !strings.Contains(err.Error(), "failed to renew") {
			t.Errorf("Healthy = %v, want a failed renewal", err)
		}
		l.setLeading(false)
		if err := l.Healthy(); err != nil {
			t.Errorf("a standby is unhealthy: %v", err)
		}
	})
}

func TestNewLeaderNamesEveryInvalidField(t *testing.T) {
	t.Parallel()
	_, err := NewLeader(Config{LeaseDuration: time.Second, RenewDeadline: time.Second})
	for _, want := range []string{"client", "identity", "must be above"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v does not mention %q", err, want)
		}
	}
}
