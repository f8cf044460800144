package loop

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// flowByName reads the flow from a key "class/namespace/name". The namespace "bg" is background work.
func flowByName(key string) Flow {
	parts := strings.Split(key, "/")
	return Flow{Class: parts[0], Namespace: parts[1], Background: parts[1] == "bg"}
}

func addMany(l *Loop[string], prefix string, count int) {
	for i := range count {
		l.Add(fmt.Sprint(prefix, i))
	}
}

// call imitates a pass that calls the driver.
func call(ctx context.Context, takes time.Duration, code codes.Code) Result {
	time.Sleep(takes)
	ObserveCall(ctx, status.Error(code, "as told"))
	if code == codes.OK {
		return Done()
	}
	return Requeue()
}

// orderOf runs a loop with one worker until it is idle, and returns the keys in the order of their passes.
func orderOf(t *testing.T, l *Loop[string]) (order []string) {
	t.Helper()
	run(t, l, func(_ context.Context, key string) Result {
		order = append(order, key)
		return Done()
	})
	synctest.Wait()
	return order
}

func TestOrder(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ added, want string }{
		"classes take turns":            {"a/x/1 a/y/2 a/z/3 b/x/1 b/x/2", "a/x/1 b/x/1 a/y/2 b/x/2 a/z/3"},
		"namespaces take turns":         {"a/x/1 a/x/2 a/x/3 a/y/1 a/y/2", "a/x/1 a/y/1 a/x/2 a/y/2 a/x/3"},
		"first attempts before retries": {"a/x/retry a/y/retry a/z/1 a/x/1", "a/z/1 a/x/1 a/x/retry a/y/retry"},
		"background last":               {"a/bg/1 b/x/retry a/x/1", "b/x/retry a/x/1 a/bg/1"},
		"an event keeps the place":      {"a/x/1 a/x/2 a/x/1", "a/x/1 a/x/2"},
		"a panic of Flow loses no key":  {"malformed a/x/1", "malformed a/x/1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := newLoop(t, Config[string]{Workers: 1, Flow: flowByName})
				for key := range strings.FieldsSeq(tc.added) {
					if strings.HasSuffix(key, "retry") {
						l.schedule(key, Requeue())
					}
					l.Add(key)
				}
				if got := strings.Join(orderOf(t, l), " "); got != tc.want {
					t.Errorf("order %q, want %q", got, tc.want)
				}
			})
		})
	}
}

func TestFlowOfQueuedKeyChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		orphan := ""
		l := newLoop(t, Config[string]{Workers: 1, Flow: func(key string) Flow { return Flow{Background: key == orphan} }})
		l.Add("a")
		l.Add("b")
		orphan = "a"
		l.Add("a")
		if got, want := orderOf(t, l), []string{"b", "a"}; !slices.Equal(got, want) {
			t.Errorf("order %v, want %v", got, want)
		}
	})
}

func TestShareOfWorkers(t *testing.T) {
	t.Parallel()
	const ok, deadline = codes.OK, codes.DeadlineExceeded
	for name, tc := range map[string]struct {
		workers  int
		prefixes string
		answers  []codes.Code // one for each round of calls
		want     int32
	}{
		"healthy class":          {100, "a/x/", []codes.Code{ok}, 100},
		"failing class":          {100, "a/x/", []codes.Code{codes.Internal}, 100},
		"stalled class":          {100, "a/x/", []codes.Code{deadline}, 90},
		"two stalled classes":    {100, "a/x/ b/x/", []codes.Code{deadline, deadline}, 90},
		"stalled, then Aborted":  {100, "a/x/", []codes.Code{deadline, codes.Aborted}, 90},
		"recovered class":        {100, "a/x/", []codes.Code{deadline, ok}, 100},
		"stalled, two workers":   {2, "a/x/", []codes.Code{deadline}, 1},
		"stalled, one worker":    {1, "a/x/", []codes.Code{deadline}, 1},
		"background":             {100, "a/bg/ b/bg/", []codes.Code{ok}, 50},
		"background, one worker": {1, "a/bg/", []codes.Code{ok}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := newLoop(t, Config[string]{Workers: tc.workers, Flow: flowByName})
				for prefix := range strings.FieldsSeq(tc.prefixes) {
					addMany(l, prefix, 400)
				}
				var busy atomic.Int32
				began := time.Now()
				run(t, l, func(ctx context.Context, _ string) Result {
					busy.Add(1)
					defer busy.Add(-1)
					round := int(time.Since(began) / time.Minute)
					return call(ctx, time.Minute, tc.answers[round%len(tc.answers)])
				})
				time.Sleep(time.Duration(len(tc.answers))*time.Minute + time.Second)
				if got := busy.Load(); got != tc.want {
					t.Errorf("%d workers are busy, want %d", got, tc.want)
				}
				addMany(l, "healthy/x/", 200)
				synctest.Wait()
				if got := int(busy.Load()); got != tc.workers {
					t.Errorf("%d workers are busy with another class waiting, want all %d", got, tc.workers)
				}
			})
		})
	}
}

func TestWaitedCountsPassesThatCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var got []string
		l := newLoop(t, Config[string]{Workers: 1, Flow: flowByName, Waited: func(class string, waited time.Duration) {
			got = append(got, fmt.Sprint(class, " ", waited))
		}})
		for _, key := range []string{"a/x/1", "idle/x/1", "b/x/1"} {
			l.Add(key)
		}
		run(t, l, func(ctx context.Context, key string) Result {
			if key == "idle/x/1" {
				return Done()
			}
			call(ctx, time.Second, codes.OK)
			return call(ctx, time.Second, codes.OK)
		})
		ObserveCall(t.Context(), nil) // outside of a loop
		synctest.Sleep(time.Minute)
		if want := []string{"a 0s", "b 2s"}; !slices.Equal(got, want) {
			t.Errorf("observed %q, want %q", got, want)
		}
	})
}

// randomWork gives random flows and results to some keys, beside greedy keys that always want all workers.
type randomWork struct {
	t       *testing.T
	workers int

	mu      sync.Mutex
	random  *rand.Rand
	flows   map[string]Flow
	owed    map[string]bool // keys that were added or requeued since their last pass began
	asked   map[string]int  // events and requeues, less passes
	running map[string]bool
	healthy bool // all passes succeed
	sated   bool // the greedy keys are done
}

func (w *randomWork) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *randomWork) flow(key string) (flow Flow) {
	w.locked(func() { flow = w.flows[key] })
	return flow
}

// event changes the flow of a random key, and returns the key. A third of them share the class of the greedy keys.
func (w *randomWork) event() (key string, forget bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	names := []string{"", "a", "b"}
	key = fmt.Sprint(w.random.IntN(30))
	w.flows[key] = Flow{names[w.random.IntN(3)], names[w.random.IntN(3)], w.random.IntN(4) == 0}
	w.owed[key] = true
	w.asked[key]++
	return key, w.random.IntN(10) == 0
}

func (w *randomWork) process(ctx context.Context, key string) (result Result) {
	takes, code := time.Second, codes.OK
	w.locked(func() {
		if w.running[key] || len(w.running) >= w.workers {
			w.t.Errorf("key %s starts beside %v with %d workers", key, w.running, w.workers)
		}
		w.running[key] = true
		if strings.HasPrefix(key, "greedy") {
			if !w.sated {
				result = RequeueAfter(0)
			}
			return
		}
		delete(w.owed, key)
		w.asked[key]--
		takes = time.Duration(w.random.Int64N(int64(time.Second)))
		if !w.healthy && w.random.IntN(3) > 0 {
			code = []codes.Code{codes.Internal, codes.DeadlineExceeded}[w.random.IntN(2)]
			result = []Result{Requeue(), RequeueBusy(), RequeueAfter(takes)}[w.random.IntN(3)]
			w.owed[key] = true
			w.asked[key] += 2 // the retry and a wake-up
		}
		if w.asked[key] < 0 {
			w.t.Errorf("key %s has a pass that nothing asked for", key)
		}
	})
	call(ctx, takes, code)
	w.locked(func() { delete(w.running, key) })
	return result
}

// The seed decides events and results. Jitter and the order of goroutines vary between runs.
func TestNoKeyLostDoubledOrStarved(t *testing.T) {
	t.Parallel()
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := &randomWork{
					t: t, workers: []int{1, 2, 5, 10}[seed%4], random: rand.New(rand.NewPCG(seed, 0)),
					flows: map[string]Flow{}, owed: map[string]bool{}, asked: map[string]int{}, running: map[string]bool{},
				}
				l := newLoop(t, Config[string]{Workers: w.workers, Flow: w.flow, RetryStart: time.Second, RetryMax: time.Minute})
				run(t, l, w.process)
				addMany(l, "greedy", 3*w.workers)
				for range 300 {
					key, forget := w.event()
					if forget {
						l.Forget(key)
					}
					l.Add(key)
					time.Sleep(time.Second / 3)
				}

				w.locked(func() { w.healthy = true })
				time.Sleep(2*time.Minute + 12*time.Minute/time.Duration(w.workers))
				w.locked(func() {
					if len(w.owed) > 0 {
						t.Errorf("lost or starved: %v", w.owed)
					}
					w.sated = true
				})

				synctest.Sleep(2 * time.Minute)
				if l.Len()+len(l.fair.busyByClass)+len(l.retries.keys)+len(l.retries.storages) > 0 || !l.fair.order.empty() {
					t.Errorf("an idle loop keeps state: %+v, %+v", l.fair, l.retries)
				}
			})
		})
	}
}
