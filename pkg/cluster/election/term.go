package election

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

const (
	// abandonAfter is how long the leader's work may take to return after its contexts have ended.
	abandonAfter = 5 * time.Second
	// acquireGrace is how long a standby that is shutting down waits for a request in flight, which
	// may acquire the Lease.
	acquireGrace = time.Second
)

// Run waits until it acquires the leader Lease, calls the function work once, and returns after
// that function has returned. The function gets two contexts:
//
//   - stopCtx ends when ctx ends, or with the cause ErrLeaseLost when the Lease is lost. No new work
//     may start after that.
//   - callsCtx is for calls in flight. It ends DrainTimeout after ctx, or LeaseDuration minus
//     RenewDeadline after the Lease is lost. It never ends later than LeaseDuration after the last
//     successful renewal was sent, because another process may lead from then on.
//
// Run renews the Lease until the function has returned, and then releases it. It returns the
// function's error, joined with ErrLeaseLost if the Lease was lost. A panic of the function is
// returned as an error. If ctx ends before Run has acquired the Lease, Run returns nil.
func (l *Leader) Run(ctx context.Context, work func(stopCtx, callsCtx context.Context) error) error {
	// This message and the one for success are client-go's, because runbooks search for them.
	klog.FromContext(ctx).Info("Attempting to acquire leader lease",
		"lease", klog.KRef(l.cfg.Namespace, l.name), "identity", l.cfg.Identity)

	watchCtx, endWatch := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { loop.Restart(watchCtx, component, l.standby.watch) })
	stopWatch := func() { endWatch(); watching.Wait() }
	defer stopWatch()

	// A request in flight may acquire the Lease. Let it finish even after ctx has ended, so that
	// the Lease can be released.
	acquireCtx, cancel := loop.Drain(ctx, acquireGrace)
	defer cancel()

	for l.standby.awaitTurn(ctx) {
		versionBeforeAttempt := l.standby.observer.get().version
		lease, err := l.tryAcquire(acquireCtx)
		if err == nil || apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) {
			l.answered.Store(true)
		}
		if lease != nil {
			stopWatch()
			return l.lead(ctx, lease, work)
		}
		l.standby.awaitChance(ctx, versionBeforeAttempt, err != nil /* attemptFailed */)
	}
	return nil
}

// lead calls work, and renews the lease until it has returned.
func (l *Leader) lead(
	ctx context.Context, lease *coordinationv1.Lease, work func(stopCtx, callsCtx context.Context) error,
) error {
	logger := klog.FromContext(ctx)
	if ctx.Err() != nil {
		// The shutdown began while the Lease was being acquired.
		l.release(ctx)
		return nil
	}

	logger.Info("Successfully acquired lease", "lease", klog.KRef(l.cfg.Namespace, l.name), "identity", l.cfg.Identity)
	l.setLeading(true)
	defer l.setLeading(false)
	l.recordEvent(lease, "became leader")
	defer l.recordEvent(lease, "stopped leading")

	// stopCtx and callsCtx are the two contexts that Run describes.
	stopCtx, cancelStop := context.WithCancelCause(ctx)
	defer cancelStop(context.Canceled)
	drainCtx, endDrain := loop.Drain(ctx, l.cfg.DrainTimeout)
	defer endDrain()
	callsCtx, cancelCalls := context.WithCancelCause(drainCtx)
	defer cancelCalls(context.Canceled)

	// The renewals continue during a shutdown, until work has returned.
	renewCtx, endRenewing := context.WithCancel(context.WithoutCancel(ctx))
	defer endRenewing()
	renewResult := make(chan error, 1)
	go func() {
		err := l.renew(renewCtx, lease)
		if err != nil {
			grace := l.markLost()
			logger.Error(err, "No new work, waiting for calls in flight", "timeout", grace.Round(time.Millisecond))
			cancelStop(err)
			time.AfterFunc(grace, func() { cancelCalls(err) })
		}
		renewResult <- err
	}()

	result := make(chan error, 1)
	go func() { result <- loop.Guard(callsCtx, component, func() error { return work(stopCtx, callsCtx) }) }()
	err, returned := awaitWork(ctx, callsCtx, result)

	endRenewing()
	lostErr := <-renewResult
	if lostErr == nil && returned {
		l.release(ctx)
	}
	return errors.Join(lostErr, err)
}

// awaitWork returns the result of the leader's work. Once callsCtx has ended, it waits for at most
// abandonAfter. If the work still runs then, returned is false, and the Lease must not be released.
//
//nolint:revive // The error is a value that the wait yields, so it comes before the flag.
func awaitWork(shutdownCtx, callsCtx context.Context, result <-chan error) (err error, returned bool) {
	// The first wait differs from the second only in that it logs the start of a shutdown.
	select {
	case err := <-result:
		return err, true
	case <-shutdownCtx.Done():
		klog.FromContext(shutdownCtx).Info("Draining")
	case <-callsCtx.Done():
	}

	select {
	case err := <-result:
		return err, true
	case <-callsCtx.Done():
	}

	select {
	case err := <-result:
		return err, true
	case <-time.After(abandonAfter):
		return fmt.Errorf("work has not returned %s after its contexts ended", abandonAfter), false
	}
}

// tryAcquire acquires the Lease and returns it. It returns nil if another process holds the Lease.
func (l *Leader) tryAcquire(ctx context.Context) (*coordinationv1.Lease, error) {
	lease, err := l.readToAcquire(ctx)
	// observe also stores the Lease, so that the standby knows what to wait for.
	if err != nil || l.standby.observe(lease).isTaken() {
		return nil, err
	}

	earlierHolders := predecessorsOf(lease, l.standby.observer.get().lastHeld, time.Now())
	l.mu.Lock()
	l.earlierHolders = earlierHolders
	l.mu.Unlock()
	return l.writeAsHolder(ctx, lease)
}

// writeAsHolder acquires or renews the Lease, and returns the result. lease is the existing Lease,
// or nil if it has to be created.
func (l *Leader) writeAsHolder(ctx context.Context, lease *coordinationv1.Lease) (*coordinationv1.Lease, error) {
	now := time.Now()
	next := &coordinationv1.Lease{Namespace: l.cfg.Namespace, Name: l.name}
	if lease != nil {
		next = lease.DeepCopy()
	}

	spec := &next.Spec
	if ptr.Deref(spec.HolderIdentity, "") != l.cfg.Identity {
		transitions := ptr.Deref(spec.LeaseTransitions, 0)
		if lease != nil {
			transitions++
		}
		spec.AcquireTime = &metav1.MicroTime{Time: now}
		spec.LeaseTransitions = &transitions
	}
	spec.HolderIdentity = &l.cfg.Identity
	spec.RenewTime = &metav1.MicroTime{Time: now}
	// Rounding down would let another process take over before heldUntil.
	spec.LeaseDurationSeconds = new(int32(math.Ceil(l.cfg.LeaseDuration.Seconds())))

	if next.Labels == nil {
		next.Labels = map[string]string{}
	}
	maps.Copy(next.Labels, l.cfg.Labels)
	for key, value := range l.cfg.Annotations {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, key, value)
	}
	delete(next.Annotations, wellknown.AnnLastHolder)
	if until := l.predecessors().foreignUntil; !until.IsZero() {
		annotateTime(next, wellknown.AnnForeignUntil, until)
	}

	written, err := l.client.write(ctx, next)
	if err == nil {
		l.noteRenewal(now)
	}
	return written, err
}

// release clears the holder of the Lease if that is this process. It retries after a conflict,
// which a renewal that was still in flight can cause.
func (l *Leader) release(ctx context.Context) {
	logger := klog.FromContext(ctx)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.cfg.RenewDeadline/2)
	defer cancel()

	for {
		lease, err := l.client.get(ctx)
		if err == nil && holderOf(lease) != l.cfg.Identity {
			logger.Info("The leader lease needs no release, because this process no longer holds it",
				"lease", klog.KRef(l.cfg.Namespace, l.name), "holder", holderOf(lease))
			return
		}
		if err == nil {
			now := metav1.NowMicro()
			lease.Spec.HolderIdentity = new("")
			lease.Spec.LeaseDurationSeconds = new(int32(1))
			lease.Spec.RenewTime = &now
			lease.Spec.AcquireTime = &now
			annotateTime(lease, wellknown.AnnReleasedAt, now.Time)
			metav1.SetMetaDataAnnotation(&lease.ObjectMeta, wellknown.AnnLastHolder, l.cfg.Identity)
			_, err = l.client.write(ctx, lease)
		}

		switch {
		case err == nil:
			logger.Info("Released the leader lease", "lease", klog.KRef(l.cfg.Namespace, l.name))
			return
		case !apierrors.IsConflict(err):
			logger.Info("Cannot release the leader lease; other replicas wait until it expires",
				"err", err, "lease", klog.KRef(l.cfg.Namespace, l.name))
			return
		}
	}
}

// recordEvent records an event on the lease, as client-go does.
func (l *Leader) recordEvent(lease *coordinationv1.Lease, message string) {
	if l.cfg.Events == nil {
		return
	}
	subject := &coordinationv1.Lease{
		APIVersion: coordinationv1.SchemeGroupVersion.String(),
		Kind:       "Lease",
		ObjectMeta: lease.ObjectMeta,
	}
	l.cfg.Events.Eventf(subject, corev1.EventTypeNormal, "LeaderElection", "%s %s", l.cfg.Identity, message)
}
