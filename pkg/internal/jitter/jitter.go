// Package jitter chooses random delays. Tests that assert when something is retried turn it off.
package jitter

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

var disabled atomic.Bool

// Disable makes Around return exact delays in the whole process. It is meant for TestMain.
func Disable() { disabled.Store(true) }

// seeded, if set, is the source of random numbers. It returns a number from 0 to n-1.
var seeded atomic.Pointer[func(n int64) int64]

// Seed makes the delays random but repeatable until restore is called, even after Disable. It
// affects the whole process, so the test that calls it must run alone.
func Seed(seed uint64) (restore func()) {
	var mu sync.Mutex
	source := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // Jitter needs no secure random numbers.
	seeded.Store(new(func(n int64) int64 {
		mu.Lock()
		defer mu.Unlock()
		return source.Int64N(n)
	}))
	return func() { seeded.Store(nil) }
}

// Around returns a random delay from shortest to longest, inclusive. If a test has called Disable,
// Around returns the argument exact instead, unless Seed is in effect.
func Around(exact, shortest, longest time.Duration) time.Duration {
	if disabled.Load() && seeded.Load() == nil {
		return exact
	}
	return Between(shortest, longest)
}

// Between is like Around, but is random even after Disable. Use it to spread work over time.
func Between(shortest, longest time.Duration) time.Duration {
	if randomBelow := seeded.Load(); randomBelow != nil {
		return shortest + time.Duration((*randomBelow)(int64(longest-shortest+1)))
	}
	return shortest + rand.N(longest-shortest+1) //nolint:gosec // Jitter needs no secure random numbers.
}

// Index returns a random number from 0 to n-1. Like Between, it is random even after Disable.
func Index(n int) int { return int(Between(0, time.Duration(n-1))) }
