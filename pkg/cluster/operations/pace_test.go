package operations

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

func inKubeSystem(c *Config) { c.SharesElectionPriority = true }

// beginAll begins n operations and returns how many writes are sent in each round of that length.
func (p *process) beginAll(a *api, prefix string, n, rounds int, length time.Duration) (writes []int) {
	synctest.Wait()
	a.setLatency(length)
	a.counts()
	for i := range n {
		p.startWorker(fmt.Sprint(prefix, i))
	}
	synctest.Wait()
	for range rounds {
		sent := a.counts()
		writes = append(writes, sent["create"]+sent["update"])
		pass(length)
	}
	return writes
}

func TestConcurrencyFollowsTheAnswers(t *testing.T) {
	const quick, slow = 10 * time.Millisecond, time.Second
	want := func(t *testing.T, got []int, want string) {
		t.Helper()
		if fmt.Sprint(got) != want {
			t.Errorf("writes in each round: %v, want %s", got, want)
		}
	}
	inBubble(t, "grows and shrinks", func(t *testing.T, a *api) {
		p := start(t, a, "me", inKubeSystem)
		want(t, p.beginAll(a, "a", 188, 6, quick), "[4 8 16 32 64 64]")
		want(t, p.beginAll(a, "b", 188, 5, slow), "[64 32 16 8 4]")
	})
	inBubble(t, "begins anew after a pause", func(t *testing.T, a *api) {
		p := start(t, a, "me", inKubeSystem)
		p.beginAll(a, "a", 188, 6, quick)
		pass(2 * recordWait)
		want(t, p.beginAll(a, "b", 100, 2, slow), "[4 4]")
	})
	inBubble(t, "has no limit in other namespaces", func(t *testing.T, a *api) {
		want(t, start(t, a, "me", nil).beginAll(a, "a", 100, 2, slow), "[100 0]")
	})
}

func TestSlowWritesAreWaitedForOnce(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		synctest.Wait()
		a.setLatency(7 * time.Second)
		for i, want := range []time.Duration{recordWait, 0, 0} {
			uid := fmt.Sprint(i)
			if got, took := p.record(uid); got.State != Unprotected || took != want {
				t.Errorf("claim %d: %+v after %s, want Unprotected after %s", i, got, took, want)
			}
			pass(10 * time.Second)
			if p.metric("operations_in_flight") != 1 || p.metric("operation_leases_enabled") != 0 {
				t.Errorf("claim %d: want a late record, and a gauge that shows it", i)
			}
			p.finish(types.UID(uid))
			pass(5 * time.Minute)
		}
		a.setLatency(0)
		pass(2 * retryMax)
		p.begin("later")
	})
}

// Workers that take turns at a slow API server wait once, and what they no longer need is not written.
func TestBurstWithASlowAPIServer(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		const workers, each, call = 100, 3, 3 * time.Second
		p := start(t, a, "me", inKubeSystem)
		synctest.Wait()
		a.setLatency(1200 * time.Millisecond)
		start := time.Now()
		var all sync.WaitGroup
		for worker := range workers {
			all.Go(func() {
				for i := range each {
					uid := fmt.Sprint(worker, "-", i)
					p.record(uid)
					time.Sleep(call)
					p.finish(types.UID(uid))
				}
			})
		}
		all.Wait()
		if took := time.Since(start); took > recordWait+each*call {
			t.Errorf("the burst took %s", took)
		}
		pass(time.Minute)
		if n := a.counts(); n["create"]+n["update"] > workers {
			t.Errorf("requests: %v", n)
		}
		for name, uid := range a.content() {
			if uid != "" {
				t.Errorf("%s still contains the operation of %s", name, uid)
			}
		}
		p.begin("later")
	})
}
