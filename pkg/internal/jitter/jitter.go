// Package jitter chooses random delays. Tests that assert when something is retried turn it off.
package jitter

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

var disabled atomic.Bool

// Disable turns jitter off for the process. It is for TestMain.
func Disable() { disabled.Store(true) }

// seeded, if set, replaces the random numbers of the process.
var seeded atomic.Pointer[func(n int64) int64]

// Seed turns on repeatable jitter until restore is called, even after Disable. It is for a test that runs alone.
func Seed(seed uint64) (restore func()) {
	var mu sync.Mutex
	source := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // jitter needs no secure random numbers
	seeded.Store(new(func(n int64) int64 {
		mu.Lock()
		defer mu.Unlock()
		return source.Int64N(n)
	}))
	return func() { seeded.Store(nil) }
}

// Around returns a random delay from shortest to longest. After Disable it returns exact.
func Around(exact, shortest, longest time.Duration) time.Duration {
	if disabled.Load() && seeded.Load() == nil {
		return exact
	}
	return Between(shortest, longest)
}

// Between returns a random delay from shortest to longest, even after Disable. It spreads work over time.
func Between(shortest, longest time.Duration) time.Duration {
	if below := seeded.Load(); below != nil {
		return shortest + time.Duration((*below)(int64(longest-shortest+1)))
	}
	return shortest + rand.N(longest-shortest+1) //nolint:gosec // jitter needs no secure random numbers
}
