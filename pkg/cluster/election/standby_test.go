package election

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationv1client "k8s.io/client-go/kubernetes/typed/coordination/v1"
)

// gate is a Config.Gate that a test opens and closes.
type gate struct {
	mu   sync.Mutex
	shut chan struct{} // guarded by mu; nil while it is open, and closed when it opens
}

func (g *gate) pass(ctx context.Context) error {
	g.mu.Lock()
	shut := g.shut
	g.mu.Unlock()
	if shut == nil {
		return nil
	}
	select {
	case <-shut:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (g *gate) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.shut = make(chan struct{})
}

func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.shut)
	g.shut = nil
}

// tries returns the requests since the last call, without watches.
func (s *leaseServer) tries() []string {
	var all []string
	for _, request := range s.asked() {
		if request != "watch" {
			all = append(all, request)
		}
	}
	return all
}

// A standby does not try to acquire a free lease while its gate blocks.
func TestGateBlocksStandby(t *testing.T) {
	t.Parallel()
	for name, free := range map[string]func(s *leaseServer){
		"the lease is released": func(s *leaseServer) { s.take("", 1) },
		"its holder is dead":    func(s *leaseServer) { s.take("dead", 15) },
		"the lease is deleted":  func(s *leaseServer) { s.take("dead", 15); s.remove() },
	} {
		for when, shutFirst := range map[string]bool{"from the start": true, "later": false} {
			t.Run(name+", shut "+when, func(t *testing.T) {
				t.Parallel()
				withServer(t, func(t *testing.T, s *leaseServer) {
					s.take("other", 3600)
					var driver gate
					a := newContender(t, s, "a")
					a.cfg.Gate = driver.pass
					if shutFirst {
						driver.close()
					}
					a.start(t)
					time.Sleep(time.Minute)
					if !shutFirst {
						driver.close()
					}
					s.asked()
					free(s)
					time.Sleep(10 * time.Minute)
					if got := s.tries(); len(got) != 0 || a.leads() {
						t.Errorf("requests %q while the gate is shut, want none", got)
					}
					driver.open()
					within(t, 10*time.Millisecond, "a leads", a.leads)
					a.stop(t)
				})
			})
		}
	}
}

// The gate does not affect a leader. A standby that waits for it stops at once.
func TestGateDoesNotBlockLeader(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		var driver gate
		a, b := newContender(t, s, "a"), newContender(t, s, "b")
		a.cfg.Gate, b.cfg.Gate = driver.pass, driver.pass
		a.start(t)
		within(t, time.Second, "a leads", a.leads)
		driver.close()
		b.start(t)
		time.Sleep(10 * time.Minute)
		if !a.leads() || s.holder() != "a" {
			t.Errorf("holder %q, want a", s.holder())
		}
		for _, c := range []*contender{b, a} {
			if took, err := c.end(t); err != nil || took > 10*time.Millisecond {
				t.Errorf("ended after %s with %v, want at once and nil", took, err)
			}
		}
	})
}

// remote is a client of the lease server with latency.
type remote struct {
	*leaseServer
	delay time.Duration
}

func (r remote) Leases(string) coordinationv1client.LeaseInterface { return r }

func (r remote) Get(ctx context.Context, name string, o metav1.GetOptions) (*coordinationv1.Lease, error) {
	time.Sleep(r.delay)
	return r.leaseServer.Get(ctx, name, o)
}

func (r remote) Create(ctx context.Context, lease *coordinationv1.Lease, o metav1.CreateOptions) (*coordinationv1.Lease, error) {
	time.Sleep(r.delay)
	return r.leaseServer.Create(ctx, lease, o)
}

func (r remote) Update(ctx context.Context, lease *coordinationv1.Lease, o metav1.UpdateOptions) (*coordinationv1.Lease, error) {
	time.Sleep(r.delay)
	return r.leaseServer.Update(ctx, lease, o)
}

// If a lease with hundreds of contenders becomes free, they send only a few requests, and one leads soon.
func TestSpread(t *testing.T) {
	t.Parallel()
	const n, spread = 500, 15 * time.Second
	for name, tc := range map[string]struct {
		held bool                 // by another at the start
		free func(s *leaseServer) // nil: it is free at the start
		wait time.Duration        // until it is seen to be free
	}{
		"all start and there is no lease": {},
		"all start and it is held":        {held: true, free: func(s *leaseServer) { s.take("", 1) }},
		"the lease is deleted":            {held: true, free: func(s *leaseServer) { s.take("dead", 60); s.remove() }, wait: time.Minute},
		"its holder is dead":              {held: true, free: func(s *leaseServer) { s.take("dead", 60) }, wait: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withServer(t, func(t *testing.T, s *leaseServer) {
				if tc.held {
					s.take("other", 3600)
				}
				all := make([]*contender, 0, n)
				for i := range n {
					c := newContender(t, s, fmt.Sprintf("n%d", i))
					c.cfg.Leases, c.cfg.Spread = remote{s, 5 * time.Millisecond}, spread
					c.cfg.LeaseDuration, c.cfg.RenewDeadline, c.cfg.RetryPeriod = time.Minute, 45*time.Second, 15*time.Second
					all = append(all, c.start(t))
				}
				leader := func() *contender {
					for _, c := range all {
						if c.leads() {
							return c
						}
					}
					return nil
				}
				if tc.free != nil {
					time.Sleep(time.Minute)
					tc.free(s)
				}
				within(t, tc.wait+spread+time.Second, "somebody leads", func() bool { return leader() != nil })
				time.Sleep(2 * spread)
				// Four are expected: on average one more of 500 instances starts during the 10 ms of the first one's requests.
				if got := s.tries(); len(got) > 50 {
					t.Errorf("%d requests, want a few", len(got))
				}
				for _, c := range all {
					c.cancel()
				}
				for _, c := range all {
					if err := <-c.done; err != nil {
						t.Error(err)
					}
				}
			})
		})
	}
}

// Without the right to watch, a contender with Spread polls the lease.
func TestSpreadWithoutWatch(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.deny(forbidden("watch"), "watch")
		s.take("other", 3600)
		a := newContender(t, s, "a")
		a.cfg.Spread = 5 * time.Second
		a.start(t)
		time.Sleep(10 * time.Minute)
		if gets := len(s.tries()); gets < 30 || gets > 120 {
			t.Errorf("%d reads in 10 minutes, want one every 5 to 16 s", gets)
		}
		s.take("", 1)
		within(t, 17*time.Second, "a leads", a.leads)
		a.stop(t)
	})
}

// While the lease is held, a standby with Spread sends no requests.
func TestSpreadStandbySendsNoRequests(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("other", 3600)
		a := newContender(t, s, "a")
		a.cfg.Spread = time.Minute
		a.start(t)
		time.Sleep(30 * time.Minute)
		if got := s.tries(); len(got) != 0 {
			t.Errorf("requests %s, want none but the watch", strings.Join(got, ", "))
		}
		if took, err := a.end(t); err != nil || took > 10*time.Millisecond {
			t.Errorf("ended after %s with %v, want at once and nil", took, err)
		}
	})
}

// Without the right to watch, the lease is polled.
func TestPollingWithoutWatch(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.deny(forbidden("watch"), "watch")
		s.take("other", 15)
		a := newContender(t, s, "a").start(t)
		for range 12 {
			time.Sleep(5 * time.Second)
			s.take("other", 15)
		}
		gets := len(slices.DeleteFunc(s.asked(), func(r string) bool { return r != "get" }))
		if gets < 5 || gets > 13 {
			t.Errorf("%d reads a minute, want one every 5 to 11 s", gets)
		}
		s.take("", 1)
		within(t, 11*time.Second+100*time.Millisecond, "a leads", a.leads)
		a.stop(t)
	})
}

// An interrupted watch is restarted and reports a release of the lease in between.
func TestBrokenWatchIsRenewed(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("other", 3600)
		a := newContender(t, s, "a").start(t)
		time.Sleep(time.Second)
		s.breakWatches()
		s.take("", 1)
		within(t, 2*time.Second, "a leads", a.leads)
		a.stop(t)
	})
}

// Watches that end at the same time restart at different times, with different timeouts.
func TestWatchesAreSpread(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		disturb  func(s *leaseServer)
		from, to time.Duration
	}{
		"they break": {(*leaseServer).breakWatches, pauseAfterWatch / 2, pauseAfterWatch * 3 / 2},
		"they are denied": {func(s *leaseServer) {
			s.deny(apierrors.NewForbidden(leaseResource, "", nil), "watch")
			s.breakWatches()
		}, pauseAfterDenial / 2, pauseAfterDenial * 3 / 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withServer(t, func(t *testing.T, s *leaseServer) {
				s.take("other", 3600*24)
				ways := make([]*flaky, 100)
				contenders := make([]*contender, len(ways))
				for i := range ways {
					contenders[i], ways[i] = newFlaky(t, s, "a")
					contenders[i].start(t)
				}
				synctest.Wait()
				tc.disturb(s)
				time.Sleep(10 * time.Minute)
				var pauses []time.Duration
				var timeouts []int64
				for i, way := range ways {
					way.do(func() {
						last := len(way.watched) - 1
						if last < 1 {
							t.Fatal("a watch was not begun again")
						}
						pauses, timeouts = append(pauses, way.watched[last].Sub(way.watched[last-1])), append(timeouts, way.timeouts[0])
					})
					contenders[i].cancel()
				}
				for _, c := range contenders {
					if err := <-c.done; err != nil {
						t.Error(err)
					}
				}
				// With a uniform distribution this fails once in 37,000 runs.
				span := tc.to - tc.from
				if lo, hi := slices.Min(pauses), slices.Max(pauses); lo < tc.from || hi > tc.to || lo > tc.from+span/10 || hi < tc.to-span/10 {
					t.Errorf("pauses of %s to %s, want all between %s and %s", lo, hi, tc.from, tc.to)
				}
				if lo, hi := slices.Min(timeouts), slices.Max(timeouts); lo < watchSeconds || hi > 2*watchSeconds || lo > watchSeconds*11/10 || hi < watchSeconds*19/10 {
					t.Errorf("watches of %d to %d s, want all between %d and %d", lo, hi, watchSeconds, 2*watchSeconds)
				}
			})
		})
	}
}

// After a panic the watch is restarted.
func TestPanickingLeaseWatchIsRestarted(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("other", 3600)
		c, f := newFlaky(t, s, "a")
		f.do(func() { f.beforeWatch = func() { panic("a watch") } })
		c.start(t)
		synctest.Sleep(time.Minute)
		watches := 0
		f.do(func() { watches = len(f.watched) })
		if watches != 1 {
			t.Errorf("%d watches were begun after the panic, want 1", watches)
		}
		c.stop(t)
	})
}
