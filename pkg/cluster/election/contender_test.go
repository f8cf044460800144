package election

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/klog/v2/ktesting"
)

// contender runs a Leader and records when it leads.
type contender struct {
	*Leader
	cancel context.CancelFunc
	done   chan error

	mu      sync.Mutex
	terms   int
	began   time.Time
	stopped time.Time     // when the stop context of the term ended
	cut     time.Time     // when the context for calls in flight ended
	cause   error         // of the stop
	inCall  time.Duration // how long a call in flight takes after the stop
}

func newContender(t *testing.T, s *leaseServer, identity string) *contender {
	t.Helper()
	l, err := NewLeader(Config{
		Leases: s, Lock: "mock.csi.test", Namespace: "ns", Identity: identity,
		LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 5 * time.Second, DrainTimeout: 20 * time.Second,
		Labels: map[string]string{"a": "b"},
	})
	if err != nil {
		t.Fatal(err)
	}
	return &contender{Leader: l, done: make(chan error, 1)}
}

// start runs the Leader until the end of the test.
func (c *contender) start(t *testing.T) *contender {
	t.Helper()
	_, ctx := ktesting.NewTestContext(t)
	ctx, c.cancel = context.WithCancel(ctx)
	go func() { c.done <- c.Run(ctx, c.work) }()
	return c
}

func (c *contender) work(stop, calls context.Context) error {
	c.mu.Lock()
	c.terms++
	c.began = time.Now()
	c.mu.Unlock()
	<-stop.Done()
	c.mu.Lock()
	c.stopped, c.cause = time.Now(), context.Cause(stop)
	inCall := c.inCall
	c.mu.Unlock()
	select {
	case <-time.After(inCall):
	case <-calls.Done():
		c.mu.Lock()
		c.cut = time.Now()
		c.mu.Unlock()
	}
	return nil
}

func (c *contender) leads() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.terms > 0 && c.stopped.IsZero()
}

// end stops the Leader and returns the duration and the error of Run.
func (c *contender) end(t *testing.T) (time.Duration, error) {
	t.Helper()
	begin := time.Now()
	c.cancel()
	err := <-c.done
	return time.Since(begin), err
}

// within fails the test unless cond holds in at most d, and returns how long it took.
func within(t *testing.T, d time.Duration, what string, cond func() bool) time.Duration {
	t.Helper()
	begin := time.Now()
	for !cond() {
		if time.Since(begin) > d {
			t.Fatalf("not within %s: %s", d, what)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return time.Since(begin)
}

// stop stops the Leader, and fails the test if Run returns an error.
func (c *contender) stop(t *testing.T) {
	t.Helper()
	if _, err := c.end(t); err != nil {
		t.Error(err)
	}
}

// startLeader returns the contender "a" when it leads.
func startLeader(t *testing.T, s *leaseServer) *contender {
	t.Helper()
	a := newContender(t, s, "a").start(t)
	within(t, time.Second, "a leads", a.leads)
	return a
}

// withServer runs a test with simulated time and a server without a lease.
func withServer(t *testing.T, test func(t *testing.T, s *leaseServer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newLeaseServer()) })
}
