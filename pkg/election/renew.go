package election

import (
	"context"
	"fmt"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// renew renews the lease until ctx ends. It returns an error if another process holds the lease, or if it has expired.
func (l *Leader) renew(ctx context.Context, lease *coordinationv1.Lease) (err error) {
	for {
		lease, err = l.renewOnce(ctx, lease)
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // the caller has ended the renewal
		case !time.Now().Before(l.heldUntil()):
			return fmt.Errorf("%w: not renewed for %s", ErrLeaseLost, l.cfg.LeaseDuration)
		case err != nil:
			return err
		}
	}
}

// renewOnce renews the lease one retry period after the last renewal was sent, and tries until the lease expires.
//
// A request may take the whole renew deadline. One that is never answered would then cost the lease, so a second series
// of attempts begins after half that time. The resource version lets only one of two such requests succeed.
func (l *Leader) renewOnce(ctx context.Context, lease *coordinationv1.Lease) (*coordinationv1.Lease, error) {
	type result struct {
		lease *coordinationv1.Lease
		err   error
	}
	var trying sync.WaitGroup
	defer trying.Wait()
	ctx, cancel := context.WithDeadline(ctx, l.heldUntil())
	defer cancel()
	_, renewed := l.state()
	due := max(0, l.cfg.RetryPeriod-time.Since(renewed))
	results := make(chan result, 2)
	for _, pause := range []time.Duration{due, due + l.cfg.RenewDeadline/2} {
		trying.Go(func() {
			written, err := l.renewAfter(ctx, pause, lease)
			results <- result{written, err}
		})
	}
	first := <-results
	return first.lease, first.err
}

// renewAfter renews the lease after a pause. It tries again until ctx ends or another process holds the lease.
func (l *Leader) renewAfter(
	ctx context.Context, pause time.Duration, lease *coordinationv1.Lease,
) (*coordinationv1.Lease, error) {
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(pause):
		}
		renewed, err := l.hold(ctx, lease)
		if err == nil {
			return renewed, nil
		}
		// A short pause keeps the lease even if the API server becomes available only shortly before it expires.
		pause = min(time.Second, l.cfg.RetryPeriod/5)
		if !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) && !apierrors.IsNotFound(err) {
			continue
		}
		slowRenewals.WithLabelValues(l.name).Inc()
		if live, err := l.client.get(ctx); err == nil {
			if holder := holderOf(live); holder != "" && holder != l.cfg.Identity {
				return nil, fmt.Errorf("%w: %s holds it", ErrLeaseLost, holder)
			}
			lease = live
		}
	}
}
