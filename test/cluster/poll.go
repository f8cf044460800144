package cluster

import (
	"context"
	"math"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
)

// Poll calls done until it returns true or an error, or the timeout has passed. The pauses grow, because a few tests
// that ask the API server at a high rate take the CPU from what they wait for.
func Poll(ctx context.Context, timeout time.Duration, done wait.ConditionWithContextFunc) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	pauses := wait.Backoff{Duration: 10 * time.Millisecond, Factor: 1.5, Cap: 200 * time.Millisecond, Steps: math.MaxInt}
	const immediate, sliding = true, true
	return pauses.DelayFunc().Until(ctx, immediate, sliding, done)
}
