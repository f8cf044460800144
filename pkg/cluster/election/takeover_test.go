package election

import (
	"testing"
	"time"
)

// The lease of a killed holder is acquired when it has been unchanged for its duration.
func TestExpiredLeaseIsAcquired(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("dead", 15)
		b := newContender(t, s, "b").start(t)
		for range 3 { // it lives for a while
			time.Sleep(5 * time.Second)
			s.take("dead", 15)
		}
		took := within(t, 20*time.Second, "b leads", b.leads)
		if took < 15*time.Second || took > 16*time.Second {
			t.Errorf("b leads %s after the last renewal, want 15s", took)
		}
		if got := *s.current().Spec.LeaseTransitions; got != 1 {
			t.Errorf("%d transitions, want 1", got)
		}
		b.stop(t)
	})
}

// If the holder renews the lease between the read and the write of a takeover, the takeover fails.
func TestLateRenewalPreventsTakeover(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("slow", 15)
		b := newContender(t, s, "b").start(t)
		for range 20 {
			time.Sleep(14 * time.Second)
			s.take("slow", 15)
			if b.leads() {
				t.Fatal("b took a living lease")
			}
		}
		// The lease changes between b's read and b's write.
		s.mu.Lock()
		s.hang["update"] = true
		s.mu.Unlock()
		time.Sleep(15*time.Second + 100*time.Millisecond)
		s.take("slow", 15)
		s.freeze(false, "update")
		time.Sleep(10 * time.Second)
		if b.leads() || s.holder() != "slow" {
			t.Errorf("holder %q, b leads %v: the write of an old version went through", s.holder(), b.leads())
		}
		b.stop(t)
	})
}

// A process acquires the lease of one that it replaces at once. One with just the same pod name waits until the lease expires.
func TestReplacedHolder(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		replaces func(string) bool
		want     time.Duration
	}{
		"the holder is dead":         {replaces: func(holder string) bool { return holder == "pod_1" }, want: 0},
		"the holder is somebody":     {replaces: func(string) bool { return false }, want: 15 * time.Second},
		"nothing is known about any": {want: 15 * time.Second},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withServer(t, func(t *testing.T, s *leaseServer) {
				s.take("pod_1", 15)
				b := newContender(t, s, "pod_2")
				b.cfg.Replaces = tc.replaces
				b.start(t)
				if took := within(t, 16*time.Second, "b leads", b.leads); took.Round(time.Second) != tc.want {
					t.Errorf("b leads after %s, want %s", took, tc.want)
				}
				b.stop(t)
			})
		})
	}
}

// After a forced deletion, two pods of one name may run. Only one of them leads.
func TestTwoProcessesOfOnePodNeverBothLead(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		first, second := holderWithoutLock("csi-0"), holderWithoutLock("csi-0")
		old := newContender(t, s, first.Identity()).start(t)
		within(t, time.Second, "the old one leads", old.leads)
		time.Sleep(32 * time.Second)
		twin := newContender(t, s, second.Identity()).start(t)
		for range 60 {
			time.Sleep(10 * time.Second)
			if !old.leads() || twin.leads() {
				t.Fatalf("the old one leads: %v, its twin: %v", old.leads(), twin.leads())
			}
		}
		twin.stop(t)
		time.Sleep(time.Minute)
		if !old.leads() || s.holder() != first.Identity() {
			t.Errorf("the end of its twin made the old one lose the lease, which %q holds", s.holder())
		}
		old.stop(t)
	})
}

// If the lease is deleted, its holder continues until it notices. A standby waits as long as if the lease still existed.
func TestDeletedLeaseIsHeldUntilItExpires(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("dead", 60)
		b := newContender(t, s, "b").start(t)
		time.Sleep(20 * time.Second)
		s.remove()
		if took := within(t, time.Minute, "b leads", b.leads); took.Round(time.Second) != 40*time.Second {
			t.Errorf("b leads %s after the lease was deleted, want 40s", took)
		}
		b.stop(t)
	})
}

// The holder creates a deleted lease again, and no other process leads meanwhile.
func TestHolderRecreatesDeletedLease(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		a := startLeader(t, s)
		b := newContender(t, s, "b").start(t)
		for range 5 {
			time.Sleep(20*time.Second + 100*time.Millisecond) // a has renewed just now
			s.remove()
			for range 100 {
				time.Sleep(200 * time.Millisecond)
				if !a.leads() || b.leads() {
					t.Fatalf("a leads: %v, b leads: %v, after the lease was deleted", a.leads(), b.leads())
				}
			}
			if s.holder() != "a" {
				t.Fatalf("the lease is held by %q", s.holder())
			}
		}
		for _, c := range []*contender{b, a} {
			c.stop(t)
		}
	})
}

// A lease that was released and then deleted is free.
func TestDeletedFreeLeaseIsAcquiredAtOnce(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("other", 3600)
		b := newContender(t, s, "b").start(t)
		time.Sleep(time.Minute)
		s.deny(forbidden("update"), "update") // so that b does not take it before
		s.take("", 1)
		time.Sleep(time.Second)
		s.remove()
		if took := within(t, 20*time.Second, "b leads", b.leads); took > 12*time.Second {
			t.Errorf("b leads %s after the lease was deleted", took)
		}
		s.deny(nil, "update")
		b.stop(t)
	})
}

// A Lease holds whole seconds, and must not expire before its holder stops working.
func TestFractionalDurationIsRoundedUp(t *testing.T) {
	t.Parallel()
	for duration, want := range map[time.Duration]int32{15 * time.Second: 15, 15100 * time.Millisecond: 16} {
		withServer(t, func(t *testing.T, s *leaseServer) {
			a := newContender(t, s, "a")
			a.cfg.LeaseDuration = duration
			within(t, time.Second, "a leads", a.start(t).leads)
			if got := *s.current().Spec.LeaseDurationSeconds; got != want {
				t.Errorf("a duration of %s is stored as %d seconds, want %d", duration, got, want)
			}
			a.stop(t)
		})
	}
}
