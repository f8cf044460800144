package causes

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// crowd is a running poller with 100 claims that wait for one cause.
type crowd struct {
	*poller
	ready, gone  atomic.Bool
	polls, woken atomic.Int64
}

func withCrowd(t *testing.T, test func(t *testing.T, c *crowd)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &crowd{}
		c.poller = newPoller(Config{
			Waits: func(types.UID) bool { return !c.gone.Load() },
			Wake:  func(types.UID) { c.woken.Add(1) },
		}, requestSchedule)
		go c.run(t.Context())
		c.retry()
		test(t, c)
	})
}

// retry lets each claim fail for the cause.
func (c *crowd) retry() {
	for i := range 100 {
		claim := types.UID(strconv.Itoa(i))
		c.forget(claim)
		c.await(claim, causeKey{node: "n"}, func(context.Context) bool {
			c.polls.Add(1)
			return c.ready.Load()
		})
	}
}

// pollsIn lets time pass, and returns the number of polls in it.
func (c *crowd) pollsIn(d time.Duration) int64 {
	synctest.Sleep(d)
	return c.polls.Swap(0)
}

func TestCauseIsPolledOnceForAllClaims(t *testing.T) {
	t.Parallel()
	withCrowd(t, func(t *testing.T, c *crowd) {
		if polls := c.pollsIn(time.Minute); polls != 20 || c.woken.Load() != 0 {
			t.Errorf("not ready: %d polls and %d woken claims, want 20 and none", polls, c.woken.Load())
		}
		c.forget("0")
		c.ready.Store(true)
		if polls := c.pollsIn(time.Minute); polls != 1 || c.woken.Load() != 99 {
			t.Errorf("ready: %d polls and %d woken claims, want 1 and 99", polls, c.woken.Load())
		}
	})
}

func TestOldCauseIsPolledLessOften(t *testing.T) {
	t.Parallel()
	withCrowd(t, func(t *testing.T, c *crowd) {
		c.pollsIn(oldAfter)
		c.retry()
		if polls := c.pollsIn(time.Minute); polls != 2 {
			t.Errorf("%d polls in a minute, want 2", polls)
		}
	})
}

func TestClaimsThatAreGoneAreForgotten(t *testing.T) {
	t.Parallel()
	withCrowd(t, func(t *testing.T, c *crowd) {
		c.gone.Store(true)
		if polls := c.pollsIn(time.Minute); polls+int64(len(c.causes)+len(c.byClaim)) != 0 {
			t.Errorf("%d polls, %d causes and %d claims, want none", polls, len(c.causes), len(c.byClaim))
		}
	})
}
