package loop

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func newLoop(t *testing.T, cfg Config[string]) *Loop[string] {
	t.Helper()
	cfg.Name = "test"
	if cfg.RetryStart == 0 {
		cfg.RetryStart, cfg.RetryMax = time.Second, 5*time.Minute
	}
	l, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestNewErrors(t *testing.T) {
	t.Parallel()
	_, err := New(Config[string]{})
	if err == nil {
		t.Fatal("an empty Config was accepted")
	}
	for _, want := range []string{"no name", "RetryStart"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error %q does not mention %q", err, want)
		}
	}
}

// A key is never processed concurrently. If it is added meanwhile, it is processed again.
func TestNoConcurrentCallsForKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var running, runs atomic.Int32
		process := func(context.Context, string) Result {
			if running.Add(1) != 1 {
				t.Error("concurrent calls for one key")
			}
			time.Sleep(time.Second)
			running.Add(-1)
			runs.Add(1)
			return Done()
		}
		l := newLoop(t, Config[string]{Workers: 4})
		stop, cancel := context.WithCancel(t.Context())
		go l.Run(stop, t.Context(), process)
		for range 10 {
			l.Add("a")
		}
		time.Sleep(500 * time.Millisecond)
		l.Add("a")
		time.Sleep(time.Minute)
		if got := runs.Load(); got != 2 {
			t.Errorf("%d runs, want 2: ten equal adds merge, one during work runs again", got)
		}
		cancel()
		synctest.Wait()
	})
}

// After stop the current call of Process can finish, and no other key is processed.
func TestGracefulStop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var finished, begun atomic.Int32
		process := func(ctx context.Context, _ string) Result {
			begun.Add(1)
			select {
			case <-ctx.Done():
			case <-time.After(5 * time.Second):
				finished.Add(1)
			}
			return Requeue()
		}
		l := newLoop(t, Config[string]{Workers: 1})
		stop, cancel := context.WithCancel(t.Context())
		work, release := Drain(stop, 20*time.Second)
		defer release()
		ended := make(chan struct{})
		go func() { l.Run(stop, work, process); close(ended) }()
		l.Add("a")
		l.Add("b")
		time.Sleep(time.Second)
		cancel()
		<-ended
		if begun.Load() != 1 || finished.Load() != 1 {
			t.Errorf("begun %d, finished %d, want 1 and 1", begun.Load(), finished.Load())
		}
	})
}

func TestDrain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		stop, cancel := context.WithCancel(t.Context())
		work, release := Drain(stop, 20*time.Second)
		defer release()
		cancel()
		time.Sleep(19 * time.Second)
		if work.Err() != nil {
			t.Fatal("the work context ended with the stop")
		}
		time.Sleep(2 * time.Second)
		if !errors.Is(context.Cause(work), context.DeadlineExceeded) {
			t.Errorf("cause %v, want DeadlineExceeded", context.Cause(work))
		}
	})
}

func TestRunUntil(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		f    func(context.Context)
		want time.Duration // the stop comes after a minute
	}{
		"returns by itself":                 {func(context.Context) { time.Sleep(time.Second) }, time.Second},
		"returns with the context":          {func(ctx context.Context) { <-ctx.Done() }, time.Minute},
		"returns shortly after the context": {func(ctx context.Context) { <-ctx.Done(); time.Sleep(100 * time.Millisecond) }, time.Minute + 100*time.Millisecond},
		"ignores the context":               {func(context.Context) { time.Sleep(time.Hour) }, time.Minute + 200*time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				begin := time.Now()
				RunUntil(ctx, tc.f)
				if took := time.Since(begin); took != tc.want {
					t.Errorf("took %s, want %s", took, tc.want)
				}
				time.Sleep(time.Hour) // until what was left behind has noticed
			})
		})
	}
}

// No key is processed while Gate blocks, and none is lost.
func TestGate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		open := make(chan struct{})
		var runs atomic.Int32
		process := func(context.Context, string) Result { runs.Add(1); return Done() }
		l := newLoop(t, Config[string]{
			Workers: 3,
			Gate: func(ctx context.Context) error {
				select {
				case <-open:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			},
		})
		stop, cancel := context.WithCancel(t.Context())
		go l.Run(stop, t.Context(), process)
		for _, key := range []string{"a", "b", "c", "d", "a"} {
			l.Add(key)
		}
		time.Sleep(time.Minute)
		if runs.Load() != 0 {
			t.Errorf("%d runs behind a closed gate, want 0", runs.Load())
		}
		close(open)
		synctest.Wait()
		if got := runs.Load(); got < 4 || got > 5 {
			t.Errorf("%d runs after the gate opened, want each key once, and a again at most once", got)
		}
		cancel()
		synctest.Wait()
	})
}
