package loop

import (
	"context"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// run runs the loop until the test ends.
func run(t *testing.T, l *Loop[string], process Process[string]) {
	t.Helper()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		l.Run(t.Context(), t.Context(), process)
	}()
	t.Cleanup(func() { <-ended })
}

// delaysAfter returns the delay that follows each result of a key. A key that is not queued is added after a day.
func delaysAfter(t *testing.T, cfg Config[string], results ...Result) (delays []time.Duration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		cfg.Workers = 1
		l := newLoop(t, cfg)
		next := make(chan Result)
		run(t, l, func(context.Context, string) Result { return <-next })
		l.Add("a")
		next <- results[0]
		for _, result := range append(slices.Clone(results[1:]), Done()) {
			began := time.Now()
			event := time.AfterFunc(24*time.Hour, func() { l.Add("a") })
			next <- result
			event.Stop()
			delays = append(delays, time.Since(began))
		}
	})
	return delays
}

func TestBackoffGrowth(t *testing.T) {
	t.Parallel()
	const day = 86400
	retry, busy := Requeue(), RequeueBusy()
	for name, tc := range map[string]struct {
		results []Result
		means   []float64 // seconds
	}{
		"Requeue doubles":       {slices.Repeat([]Result{retry}, 8), []float64{1, 2, 4, 8, 16, 32, 64, 128}},
		"RequeueBusy is slower": {slices.Repeat([]Result{busy}, 6), []float64{1, 1.5, 2.25, 3.375, 5.0625, 7.59375}},
		"they share the delay":  {slices.Repeat([]Result{retry, busy}, 4), []float64{1, 1.5, 3, 4.5, 9, 13.5, 27, 40.5}},
		"Done resets it":        {[]Result{retry, retry, retry, Done(), retry}, []float64{1, 2, 4, day, 1}},
		"Wait keeps it":         {[]Result{retry, retry, Wait(), retry}, []float64{1, 2, day, 4}},
		"RequeueAfter keeps it": {[]Result{retry, retry, RequeueAfter(time.Hour), retry}, []float64{1, 2, 3600, 4}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for i, delay := range delaysAfter(t, Config[string]{}, tc.results...) {
				if least, most := max(1, tc.means[i]/2), tc.means[i]*1.5; delay.Seconds() < least || delay.Seconds() > most {
					t.Errorf("delay %d is %s, want %v to %v seconds", i, delay, least, most)
				}
			}
		})
	}
}

func TestBackoffLimit(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		results                 []Result
		retryMax, busyMax, want time.Duration
	}{
		"Requeue":                   {[]Result{Requeue()}, time.Minute, 5 * time.Second, time.Minute},
		"RequeueBusy":               {[]Result{RequeueBusy()}, time.Minute, 0, time.Minute},
		"alternating":               {[]Result{RequeueBusy(), Requeue()}, time.Minute, 0, time.Minute},
		"BusyMax":                   {[]Result{RequeueBusy()}, time.Hour, 25 * time.Second, 25 * time.Second},
		"BusyMax above RetryMax":    {[]Result{RequeueBusy()}, 4 * time.Second, time.Minute, 4 * time.Second},
		"RetryStart above RetryMax": {[]Result{Requeue()}, time.Second / 2, 0, time.Second / 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := Config[string]{RetryStart: time.Second, RetryMax: tc.retryMax, BusyMax: tc.busyMax}
			delays := delaysAfter(t, cfg, slices.Repeat(tc.results, 100)...)
			if longest := slices.Max(delays); longest > tc.want {
				t.Errorf("the longest delay is %s, want at most %s", longest, tc.want)
			}
			if shortest := slices.Min(delays[20:]); shortest < tc.want*3/4 {
				t.Errorf("a late delay is %s, want at least three quarters of %s", shortest, tc.want)
			}
		})
	}
}

func TestEveryDelayHasJitter(t *testing.T) {
	t.Parallel()
	b := growth{start: time.Second, limit: math.MaxInt64, factor: 2}
	for _, mean := range []float64{1, 64, math.Inf(1)} {
		delays := []time.Duration{b.delay(mean), b.delay(mean), b.delay(mean)}
		if slices.Min(delays) < b.start || slices.Min(delays) == slices.Max(delays) {
			t.Errorf("mean %v: delays %v, want different ones of at least %s", mean, delays, b.start)
		}
	}
}

func TestRateLimitersShareTheirState(t *testing.T) {
	t.Parallel()
	shared := newRetries[string]()
	fast := rateLimiter[string]{shared, growth{start: time.Second, limit: time.Hour, factor: 2}}
	slow := rateLimiter[string]{shared, growth{start: time.Second, limit: time.Hour, factor: 1.5}}
	fast.When("a")
	slow.When("a")
	if got := fast.NumRequeues("a"); got != 2 {
		t.Errorf("%d requeues, want 2", got)
	}
	fast.Forget("a")
	if got := slow.NumRequeues("a"); got != 0 {
		t.Errorf("%d requeues after Forget, want none", got)
	}
}
