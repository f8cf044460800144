package loop

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// This file chooses random delays. Tests that assert when something is retried turn it off.

var disabled atomic.Bool

// DisableJitter makes JitterAround return exact delays in the whole process. It is meant for TestMain.
func DisableJitter() { disabled.Store(true) }

// seeded, if set, is the source of random numbers. It returns a number from 0 to n-1.
var seeded atomic.Pointer[func(n int64) int64]

// SeedJitter makes the delays random but repeatable until restore is called, even after DisableJitter. It
// affects the whole process, so the test that calls it must run alone.
func SeedJitter(seed uint64) (restore func()) {
	var mu sync.Mutex
	source := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // Jitter needs no secure random numbers.
	seeded.Store(new(func(n int64) int64 {
		mu.Lock()
		defer mu.Unlock()
		return source.Int64N(n)
	}))
	return func() { seeded.Store(nil) }
}

// JitterAround returns a random delay from shortest to longest, inclusive. If a test has called DisableJitter,
// JitterAround returns the argument exact instead, unless SeedJitter is in effect.
func JitterAround(exact, shortest, longest time.Duration) time.Duration {
	if disabled.Load() && seeded.Load() == nil {
		return exact
	}
	return JitterBetween(shortest, longest)
}

// JitterBetween is like JitterAround, but is random even after DisableJitter. Use it to spread work over time.
func JitterBetween(shortest, longest time.Duration) time.Duration {
	if randomBelow := seeded.Load(); randomBelow != nil {
		return shortest + time.Duration((*randomBelow)(int64(longest-shortest+1)))
	}
	return shortest + rand.N(longest-shortest+1) //nolint:gosec // Jitter needs no secure random numbers.
}

// RandomIndex returns a random number from 0 to n-1. Like JitterBetween, it is random even after DisableJitter.
func RandomIndex(n int) int { return int(JitterBetween(0, time.Duration(n-1))) }
