// Package jitter chooses random delays. Tests that assert when something is retried turn it off.
package jitter

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

var disabled atomic.Bool

// Disable turns jitter off for the process. It is for TestMain.
func Disable() { disabled.Store(true) }

// Around returns a random delay from shortest to longest. After Disable it returns exact.
func Around(exact, shortest, longest time.Duration) time.Duration {
	if disabled.Load() {
		return exact
	}
	return shortest + rand.N(longest-shortest+1) //nolint:gosec // jitter needs no secure random numbers
}
