package preflight

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// The pause between two checks grows from firstPause to longestPause, because each may list all pods of the cluster.
const firstPause, longestPause = time.Second, 8 * time.Second

// awaitServing repeats check until csi-provisioner serves the driver or ctx ends, and returns the last answer. It
// writes each new reason for the wait to progress.
func awaitServing(ctx context.Context, check func(context.Context) (*checkAnswer, error), progress io.Writer) (*checkAnswer, error) {
	answer, err := check(ctx)
	if err != nil {
		return nil, err // No wait mends a wrong name or a missing right.
	}
	var shown string
	for pause := firstPause; answer.Serving.Verdict != Yes; pause = min(2*pause, longestPause) {
		if answer.Serving.Reason != shown {
			shown = answer.Serving.Reason
			fmt.Fprintf(progress, "Waiting: %s\n", query.Visible(shown))
		}
		select {
		case <-ctx.Done():
			return answer, errors.New("timed out (see --wait)")
		case <-time.After(pause):
		}
		next, err := checkWhole(ctx, check)
		switch {
		case ctx.Err() != nil: // The last whole answer stands.
		case err != nil: // An upgrade may delete the workload and create it again.
			answer.Serving = &Answer{Verdict: Undecided, Reason: err.Error()}
		default:
			answer = next
		}
	}
	return answer, nil
}

// checkWhole runs check until ctx ends, but hides the deadline. client-go's rate limiter fails requests shortly before
// a deadline, and the answer would then tell of that instead of the sidecar.
func checkWhole(ctx context.Context, check func(context.Context) (*checkAnswer, error)) (*checkAnswer, error) {
	checking, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, cancel)
	defer stop()
	return check(checking)
}
