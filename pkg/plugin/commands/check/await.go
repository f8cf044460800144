package check

// This file implements --until-yes, which repeats the checks until a migration is confirmed.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// The pause between two runs of the checks doubles from firstPause up to longestPause, because each
// run may list all pods of the cluster.
const (
	firstPause   = time.Second
	longestPause = 8 * time.Second
)

// checkFunc runs all checks once. It returns an error only if there is no answer.
type checkFunc func(context.Context) (*checkAnswer, error)

// awaitServing repeats check until csi-provisioner serves the driver, and writes each new reason
// for the wait to progress. If ctx ends first, it returns the last answer together with an error.
func awaitServing(ctx context.Context, check checkFunc, progress io.Writer) (*checkAnswer, error) {
	answer, err := check(ctx)
	if err != nil {
		// Waiting doesn't help against a misspelled name or a missing permission.
		return nil, err
	}

	var printedReason string
	for pause := firstPause; answer.Serving.Verdict != Yes; pause = min(2*pause, longestPause) {
		if answer.Serving.Reason != printedReason {
			printedReason = answer.Serving.Reason
			fmt.Fprintf(progress, "Waiting: %s\n", query.Visible(printedReason))
		}

		select {
		case <-ctx.Done():
			return answer, errors.New("timed out (see --wait)")
		case <-time.After(pause):
		}

		next, err := check(ctx)
		switch {
		case ctx.Err() != nil:
			// This run was interrupted, so keep the answer of the last complete run.
		case err != nil:
			// Keep waiting, because an upgrade may delete the workload and create it again.
			answer.Serving = &Answer{Verdict: Undecided, Reason: err.Error()}
		default:
			answer = next
		}
	}
	return answer, nil
}
