package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// Only the caches show some reasons to keep a volume, and a watch can lag or die without any error. So
// before a late deletion, a check shows that the caches of PVCs, PVs and attachments are recent. One
// check in the background serves all callers, and none runs unless somebody asks.

const (
	// RenewCheckAfter is the age of a check at which a question starts the next one. That is early
	// enough for a backlog of deletions to never wait for it.
	RenewCheckAfter = 3 * time.Second
	// usualCheckTime is how long after the start of a check AwaitRecent still waits for its result.
	usualCheckTime = 2 * time.Second
	// checkPause is the pause after a failed check, or between two tries within one.
	checkPause = time.Second
	// longestNodePause is how far the pause after a failed check grows on a node.
	longestNodePause = 30 * time.Second
)

// ErrUnchecked means that a check is still running, and that nothing is known to hold it up.
var ErrUnchecked = errors.New("the API server has not responded to that check yet")

// recency holds the results of the checks. It is safe for concurrent use.
type recency struct {
	// requests wakes checkOnRequest. It has room for the one check that may be running.
	requests chan struct{}

	mu sync.Mutex
	// asOf is when the last successful check began.
	asOf time.Time
	// began is when the running check began. ended is closed at its end, and is nil between checks.
	began time.Time
	ended chan struct{}
	// obstacle is the last thing that has held up or failed a check, or nil after a successful one.
	obstacle error
}

// RecentAsOf returns the latest time at which the caches are known to have had every change, or at which
// the API server could not tell. It starts a check if that is too long ago, but doesn't wait for it.
func (i *Informers) RecentAsOf() time.Time {
	r := &i.recency
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended == nil && time.Since(r.asOf) >= RenewCheckAfter {
		r.began = time.Now()
		r.ended = make(chan struct{})
		r.requests <- struct{}{}
	}
	return r.asOf
}

// AwaitRecent returns nil once RecentAsOf has reached since, which must not be in the future.
// It waits only as long as a check usually takes, and not at all if one is held up. It then returns the
// cause, and the caller should ask again with the same time, which even a slow cache reaches in the end.
func (i *Informers) AwaitRecent(ctx context.Context, since time.Time) error {
	if !i.RecentAsOf().Before(since) {
		return nil
	}

	r := &i.recency
	r.mu.Lock()
	ended, began, obstacle := r.ended, r.began, r.obstacle
	r.mu.Unlock()
	if ended != nil && obstacle == nil {
		select {
		case <-ended:
		case <-time.After(time.Until(began.Add(usualCheckTime))):
		case <-ctx.Done():
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !r.asOf.Before(since):
		return nil
	case r.obstacle != nil:
		return r.obstacle
	}
	return ErrUnchecked
}

// checkOnRequest runs the checks that RecentAsOf requests, until ctx ends.
func (i *Informers) checkOnRequest(ctx context.Context) {
	r := &i.recency
	failures := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.requests:
		}

		err := i.checkCaches(ctx)
		if err != nil {
			klog.FromContext(ctx).V(2).Info("Cannot check that the caches are recent", "err", err)
			r.noteObstacle(err)
			pause(ctx, i.pauseAfterFailedCheck(failures))
			failures++
		}

		r.mu.Lock()
		if err == nil {
			r.asOf = r.began
			r.obstacle = nil
			failures = 0
		}
		close(r.ended)
		r.ended = nil
		r.mu.Unlock()
	}
}

// pauseAfterFailedCheck lets nodes back off and spread out, because thousands of them may be asking.
func (i *Informers) pauseAfterFailedCheck(earlierFailures int) time.Duration {
	if isNode := i.pvs.fromWatchCache; !isNode {
		return checkPause
	}
	longest := backoff.Delay(checkPause, longestNodePause, earlierFailures)
	return wait.Jitter(longest*4/5, 0.25)
}

// checkCaches returns nil when each cache has all changes from before the call.
func (i *Informers) checkCaches(ctx context.Context) error {
	checks, ctx := errgroup.WithContext(ctx)
	for _, c := range []*Cache{i.claims, i.pvs, i.attachments} {
		if c == nil || c.isIgnored() {
			continue
		}
		checks.Go(func() error {
			check := cacheCheck{cache: c, heldUp: i.recency.noteObstacle}
			switch err := loop.Guard(ctx, c.name, func() error { return check.run(ctx) }); {
			case errors.Is(err, errCannotTell):
				klog.FromContext(ctx).V(2).Info("Using a cache without knowing that it is recent", "resource", c.name, "reason", err.Error())
			case apierrors.IsForbidden(err):
				return fmt.Errorf("the check of %s has failed: %w. If that lasts, %s", c.name, err, advice(c.name, err))
			case err != nil:
				return fmt.Errorf("the check of %s has failed: %w", c.name, err)
			}
			return nil
		})
	}
	return checks.Wait()
}

func (r *recency) noteObstacle(cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.obstacle = cause
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
