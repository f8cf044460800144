// Package await lets tests wait for a condition.
package await

import (
	"context"
	"math"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
)

// Patience is how long a test waits. After a restart of the API server, kube-controller-manager may take a minute to
// reconnect.
const Patience = 2 * time.Minute

// Eventually waits until done returns true. It fails the test if done returns an error, or after Patience.
func Eventually(tb testing.TB, what string, done func(ctx context.Context) (bool, error)) {
	tb.Helper()
	ctx := context.WithoutCancel(tb.Context()) // Clean-up functions may wait too.
	if err := Poll(ctx, Patience, done); err != nil {
		tb.Fatalf("wait until %s: %v", what, err)
	}
}

// Until is Eventually for a condition that cannot fail.
func Until(tb testing.TB, what string, done func() bool) {
	tb.Helper()
	Eventually(tb, what, func(context.Context) (bool, error) { return done(), nil })
}

// Poll calls done until it returns true or an error, or the timeout has passed. The pauses grow, because a few tests
// that ask the API server at a high rate take the CPU from what they wait for.
func Poll(ctx context.Context, timeout time.Duration, done wait.ConditionWithContextFunc) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	pauses := wait.Backoff{Duration: 10 * time.Millisecond, Factor: 1.5, Cap: 200 * time.Millisecond, Steps: math.MaxInt}
	const immediate, sliding = true, true
	return pauses.DelayFunc().Until(ctx, immediate, sliding, done)
}
