package process

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

const (
	// abandonAfter is how long work may take to return after its contexts have ended.
	abandonAfter = 5 * time.Second
	// acquireGrace is how long a stopping standby waits for a running request, which may acquire the lease.
	acquireGrace = time.Second
)

// Run waits until it acquires the lease, calls work once, and returns after work has returned. The two contexts of work are:
//
//   - stop ends when ctx ends or the lease is lost (cause ErrLeaseLost). After that, no new work may start.
//   - work is for calls in flight. It ends DrainTimeout after ctx, or LeaseDuration − RenewDeadline after the lease is lost,
//     and never later than LeaseDuration after the last successful renewal was sent, when another process may lead.
//
// Run renews the lease until work has returned, and then releases it. It returns the error of work, joined with ErrLeaseLost
// if the lease was lost; a panic of work is an error. If ctx ends before Run has acquired the lease, it returns nil.
func (l *Leader) Run(ctx context.Context, work func(stop, work context.Context) error) error {
	klog.FromContext(ctx).Info("Contending for the leader lease", "lease", klog.KRef(l.cfg.Namespace, l.name), "identity", l.cfg.Identity)
	watchCtx, endWatch := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { loop.Restart(watchCtx, component, l.standby.watch) })
	stopWatch := func() { endWatch(); watching.Wait() }
	defer stopWatch()
	// A running request may acquire the lease. It may finish after ctx has ended, so that the lease can be released.
	trying, cancel := loop.Drain(ctx, acquireGrace)
	defer cancel()
	for l.standby.mayTry(ctx) {
		before := l.standby.observer.get().version
		lease, err := l.tryAcquire(trying)
		if lease != nil {
			stopWatch()
			return l.lead(ctx, lease, work)
		}
		l.standby.wait(ctx, before, err != nil)
	}
	return nil
}

// lead calls work, and renews the lease until it has returned.
func (l *Leader) lead(ctx context.Context, lease *coordinationv1.Lease, work func(stop, work context.Context) error) error {
	logger := klog.FromContext(ctx)
	if ctx.Err() != nil {
		l.release(ctx)
		return nil
	}
	logger.Info("Leading", "lease", klog.KRef(l.cfg.Namespace, l.name), "identity", l.cfg.Identity)
	l.setLeading(true)
	defer l.setLeading(false)
	l.recordEvent(lease, "became leader")
	defer l.recordEvent(lease, "stopped leading")
	stop, cancelStop := context.WithCancelCause(ctx)
	defer cancelStop(context.Canceled)
	draining, endDrain := loop.Drain(ctx, l.cfg.DrainTimeout)
	defer endDrain()
	calls, cancelCalls := context.WithCancelCause(draining)
	defer cancelCalls(context.Canceled)

	renewing, endRenewing := context.WithCancel(context.WithoutCancel(ctx))
	defer endRenewing()
	loss := make(chan error, 1)
	go func() {
		err := l.renew(renewing, lease)
		if err != nil {
			grace := l.lose()
			logger.Error(err, "No new work, waiting for calls in flight", "timeout", grace.Round(time.Millisecond))
			cancelStop(err)
			time.AfterFunc(grace, func() { cancelCalls(err) })
		}
		loss <- err
	}()
	result := make(chan error, 1)
	go func() { result <- loop.Guard(calls, component, func() error { return work(stop, calls) }) }()
	err, returned := waitFor(ctx, calls, result)
	endRenewing()
	lost := <-loss
	if lost == nil && returned {
		l.release(ctx)
	}
	return errors.Join(lost, err)
}

// waitFor returns the result of work. If work has not returned abandonAfter after the end of calls, returned is false. Then the
// lease must not be released, because work still runs.
func waitFor(stop, calls context.Context, result <-chan error) (err error, returned bool) { //nolint:revive // see above
	select {
	case err := <-result:
		return err, true
	case <-stop.Done():
		klog.FromContext(stop).Info("Draining")
	case <-calls.Done():
	}
	select {
	case err := <-result:
		return err, true
	case <-calls.Done():
	}
	select {
	case err := <-result:
		return err, true
	case <-time.After(abandonAfter):
		return fmt.Errorf("work has not returned %s after its contexts ended", abandonAfter), false
	}
}
