package backoff

import (
	"math"
	"testing"
	"time"
)

func TestDelay(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		start, limit time.Duration
		n            int
		want         time.Duration
	}{
		"the first":               {time.Second, time.Minute, 0, time.Second},
		"doubled":                 {250 * time.Millisecond, time.Minute, 3, 2 * time.Second},
		"at the limit":            {time.Second, time.Minute, 6, time.Minute},
		"a limit below the start": {time.Minute, time.Second, 0, time.Second},
		"no start":                {0, time.Minute, math.MaxInt, 0},
		"no overflow":             {time.Nanosecond, math.MaxInt64, math.MaxInt, math.MaxInt64},
	} {
		if got := Delay(tc.start, tc.limit, tc.n); got != tc.want {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

func TestScale(t *testing.T) {
	t.Parallel()
	for multiple, want := range map[float64]time.Duration{
		0.5: 500 * time.Millisecond, 2.25: 2250 * time.Millisecond, 61: time.Minute, math.Inf(1): time.Minute,
	} {
		if got := Scale(time.Second, time.Minute, multiple); got != want {
			t.Errorf("%v times: %s, want %s", multiple, got, want)
		}
	}
}
