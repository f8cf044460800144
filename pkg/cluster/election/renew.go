package election

import (
	"context"
	"fmt"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// renew keeps renewing the leader Lease until ctx ends. It returns an error if another process
// holds the Lease, or if the Lease has expired.
func (l *Leader) renew(ctx context.Context, lease *coordinationv1.Lease) (err error) {
	for {
		lease, err = l.renewOnce(ctx, lease)
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // The caller has ended the renewal.
		case !time.Now().Before(l.heldUntil()):
			return fmt.Errorf("%w: not renewed for %s", ErrLeaseLost, l.cfg.LeaseDuration)
		case err != nil:
			return err
		}
	}
}

// renewOnce renews the Lease one retry period after the last renewal was sent. It retries until the
// Lease expires.
//
// A request may take the whole renew deadline, so a single request that is never answered could
// cost the Lease. A second series of attempts therefore begins after half that time. Because of the
// resource version, only one of two concurrent requests can succeed.
func (l *Leader) renewOnce(ctx context.Context, lease *coordinationv1.Lease) (*coordinationv1.Lease, error) {
	type result struct {
		lease *coordinationv1.Lease
		err   error
	}

	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithDeadline(ctx, l.heldUntil())
	defer cancel()

	_, renewedAt := l.state()
	untilRenewal := max(0, l.cfg.RetryPeriod-time.Since(renewedAt))
	results := make(chan result, 2)
	for _, pause := range []time.Duration{untilRenewal, untilRenewal + l.cfg.RenewDeadline/2} {
		attempts.Go(func() {
			written, err := l.renewAfter(ctx, pause, lease)
			results <- result{written, err}
		})
	}
	first := <-results
	return first.lease, first.err
}

// renewAfter renews the Lease after a pause. It retries until ctx ends or the Lease has a new holder.
func (l *Leader) renewAfter(
	ctx context.Context, pause time.Duration, lease *coordinationv1.Lease,
) (*coordinationv1.Lease, error) {
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(pause):
		}

		renewed, err := l.writeAsHolder(ctx, lease)
		if err == nil {
			return renewed, nil
		}

		// Quick retries save the Lease even if the API server comes back just before it expires.
		pause = min(time.Second, l.cfg.RetryPeriod/5)
		if !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) && !apierrors.IsNotFound(err) {
			continue
		}

		// The Lease was changed or deleted, so find out who holds it now.
		slowRenewals.WithLabelValues(l.name).Inc()
		if live, err := l.client.get(ctx); err == nil {
			if holder := holderOf(live); holder != "" && holder != l.cfg.Identity {
				return nil, fmt.Errorf("%w: %s holds it", ErrLeaseLost, holder)
			}
			lease = live
		}
	}
}
