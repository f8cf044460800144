package provisioner

import (
	"context"
	"time"

	"golang.org/x/time/rate"
)

// All unsaved PersistentVolumes share this limit, which is external-provisioner's default rate.
const (
	failedSavesPerSecond = 5
	failedSavesBurst     = 100
)

// saveLimit limits the retries of unsaved PersistentVolumes. Only failures count, so a policy that
// rejects thousands causes little load, and they are saved at full speed once it allows them.
type saveLimit struct{ failures *rate.Limiter }

func newSaveLimit() saveLimit {
	return saveLimit{rate.NewLimiter(failedSavesPerSecond, failedSavesBurst)}
}

// wait blocks until another retry may fail, or until ctx ends.
func (l saveLimit) wait(ctx context.Context) error {
	for l.failures.Tokens() < 1 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second / failedSavesPerSecond):
		}
	}
	return nil
}

// countFailure takes a token. Concurrent retries can overdraw the bucket, which prolongs the next wait.
func (l saveLimit) countFailure() { l.failures.Reserve() }
