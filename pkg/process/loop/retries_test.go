package loop

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

func TestOutage(t *testing.T) {
	t.Parallel()
	const keys, outage = 1000, 70 * time.Second
	for result, maxCalls := range map[Result]int32{Requeue(): 8, RequeueBusy(): 10} {
		t.Run(result.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := newLoop(t, Config[string]{Workers: 100})
				var failed, served atomic.Int32
				began := time.Now()
				run(t, l, func(ctx context.Context, _ string) Result {
					if time.Since(began) >= outage {
						served.Add(1)
						return call(ctx, 100*time.Millisecond, codes.OK)
					}
					failed.Add(1)
					call(ctx, 0, codes.Unavailable)
					return result
				})
				addMany(l, "", keys)
				time.Sleep(outage + 10*time.Second)
				if failed.Load() > maxCalls*keys || served.Load() < keys || l.Len() > 0 {
					t.Errorf("%d calls failed and %d succeeded, want at most %d and %d", failed.Load(), served.Load(), maxCalls*keys, keys)
				}
			})
		})
	}
}

// sleepers is a loop whose keys have failed so often that no delay ends during a test.
type sleepers struct {
	*Loop[string]
	passes atomic.Int32 // since they fell asleep
}

// newSleepers lets 20 keys for each prefix fail, and then uses process. Keys in the namespaces "aborted" and "unavailable"
// fail with that code, those in "lost" lose their connection, and those in "spaced" return RequeueAfter.
func newSleepers(t *testing.T, process Process[string], prefixes ...string) *sleepers {
	t.Helper()
	s := &sleepers{Loop: newLoop(t, Config[string]{Workers: 100, Flow: flowByName, RetryStart: time.Second, RetryMax: time.Hour})}
	began := time.Now()
	run(t, s.Loop, func(ctx context.Context, key string) Result {
		if time.Since(began) > 0 {
			s.passes.Add(1)
			return process(ctx, key)
		}
		for range 15 {
			s.retries.backOff(key, growth{start: time.Second, limit: time.Hour, factor: 2})
		}
		switch flowByName(key).Namespace {
		case "aborted":
			return call(ctx, 0, codes.Aborted)
		case "unavailable":
			return call(ctx, 0, codes.Unavailable)
		case "lost":
			ObserveCall(ctx, outcome.WithoutAnswer(status.Error(codes.Unavailable, "EOF")))
			return Requeue()
		case "spaced":
			call(ctx, 0, codes.Internal)
			return RequeueAfter(time.Hour)
		}
		return call(ctx, 0, codes.Internal)
	})
	for _, prefix := range prefixes {
		addMany(s.Loop, prefix, 20)
		synctest.Wait()
	}
	time.Sleep(time.Minute)
	return s
}

func (s *sleepers) wantPasses(t *testing.T, after time.Duration, want int32) {
	t.Helper()
	time.Sleep(after)
	if got := s.passes.Load(); got != want {
		t.Errorf("%d passes, want %d", got, want)
	}
}

func succeed(ctx context.Context, _ string) Result { return call(ctx, time.Second, codes.OK) }

func TestSuccessWakesSameClassAndCodeGradually(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSleepers(t, succeed, "b/x/", "a/aborted/", "a/spaced/", "a/x/")
		s.Add("a/x/0")
		s.wantPasses(t, time.Second/2, 1)
		s.wantPasses(t, time.Second, 1+2)
		s.wantPasses(t, time.Second, 1+2+4)
		s.wantPasses(t, time.Minute, 20)
	})
}

func TestFirstAttemptWakesNobody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSleepers(t, succeed, "a/x/")
		s.Add("a/x/new")
		s.wantPasses(t, time.Minute, 1)
	})
}

func TestKeyIsWokenOncePerDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSleepers(t, func(ctx context.Context, key string) Result {
			if strings.Contains(key, "broken") {
				return call(ctx, 0, codes.Internal)
			}
			return succeed(ctx, key)
		}, "a/broken/", "a/x/")
		s.Add("a/x/0")
		s.wantPasses(t, time.Minute, 1+2) // failures end the wake-ups
		for i := 1; i <= 10; i++ {
			s.Add(fmt.Sprint("a/x/", i))
			time.Sleep(10 * time.Second)
		}
		s.wantPasses(t, time.Minute, 40)
	})
}

func TestKeyWithoutCallPassesWakeUpOn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSleepers(t, func(ctx context.Context, key string) Result {
			if strings.Contains(key, "deleted") {
				return Done()
			}
			return succeed(ctx, key)
		}, "a/deleted/", "a/x/")
		s.Add("a/x/0")
		s.wantPasses(t, time.Minute, 40)
	})
}

func TestEventsStartNoSecondChainOfRetries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLoop(t, Config[string]{Workers: 2, RetryStart: time.Minute, RetryMax: time.Minute})
		var passes atomic.Int32
		run(t, l, func(ctx context.Context, _ string) Result {
			passes.Add(1)
			return call(ctx, 0, codes.Internal)
		})
		for range 5 {
			l.Add("a")
			time.Sleep(time.Second)
		}
		time.Sleep(time.Hour)
		if got := passes.Load(); got != 5+60 {
			t.Errorf("%d passes, want 5 for the events and one a minute", got)
		}
	})
}

func TestReconnectWakesEightKeysPerClassAndCodeOncePerDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fail := func(ctx context.Context, _ string) Result { return call(ctx, 0, codes.Internal) }
		s := newSleepers(t, fail, "a/x/", "a/aborted/", "b/x/")
		for _, perGroup := range []int32{8, 16, 20, 20} {
			s.DriverReconnected()
			s.wantPasses(t, time.Minute, 3*perGroup)
		}
	})
}

func TestReconnectWakesNoKeyThatLostItsConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSleepers(t, succeed, "a/lost/", "a/unavailable/")
		s.DriverReconnected()
		s.wantPasses(t, time.Minute, 20)
		s.Add("a/lost/0") // Only the success of one of them wakes the others.
		s.wantPasses(t, time.Minute, 40)
	})
}

func TestKeyThatBecameDueWithoutTheDriverIsWokenOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began, back := time.Now(), make(chan struct{})
		l := newLoop(t, Config[string]{Workers: 2, Gate: func(context.Context) error {
			if time.Since(began) > 0 {
				<-back
			}
			return nil
		}})
		var passes, woken atomic.Int32
		run(t, l, func(ctx context.Context, key string) Result {
			passes.Add(1)
			if l.WokenAfterReconnect(key) {
				woken.Add(1)
			}
			return call(ctx, 0, codes.InvalidArgument)
		})
		addMany(l, "", 2) // One of them will wait at the gate, and the other in the queue.
		time.Sleep(time.Minute)
		l.DriverReconnected()
		close(back)
		time.Sleep(time.Second / 2)
		if passes.Load() != 4 || woken.Load() != 2 {
			t.Errorf("%d passes, of which %d were woken, want 4 and 2", passes.Load(), woken.Load())
		}
	})
}
