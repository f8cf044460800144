package election

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/time/rate"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// observation is the state of the leader election Lease, as it was last read or reported by a watch.
type observation struct {
	// seen is false until the first observation.
	seen bool
	// version is the resource version, or empty if the Lease didn't exist.
	version string
	holder  string
	// heldByOther reports whether the holder is another process that may be alive.
	heldByOther bool
	// expires is the local time of the observation plus the duration of the Lease, or earlier after
	// a reboot.
	expires time.Time
	// watched reports whether a watch is established.
	watched bool
	// changed is closed and replaced when the observation changes.
	changed chan struct{}
	// lastHeld is the last version of the Lease that had a holder, if any.
	lastHeld *coordinationv1.Lease
}

// isTaken reports whether another process holds the Lease, and the Lease hasn't expired.
func (o observation) isTaken() bool { return o.heldByOther && time.Now().Before(o.expires) }

// leaseObserver stores the last observation. Its methods may be called concurrently.
type leaseObserver struct {
	mu sync.Mutex
	observation
}

func (o *leaseObserver) get() observation {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.observation
}

// update calls modify under the lock, and returns the resulting observation. modify reports whether
// it has changed anything, in which case the goroutines that wait on changed are woken.
func (o *leaseObserver) update(modify func(*observation) bool) observation {
	o.mu.Lock()
	defer o.mu.Unlock()
	if modify(&o.observation) {
		close(o.changed)
		o.changed = make(chan struct{})
	}
	return o.observation
}

// standby watches the Lease, and waits until this process may try to acquire it. One goroutine may
// wait while another watches.
type standby struct {
	cfg *Config
	// name is the name of the Lease.
	name     string
	observer leaseObserver
	// kernelStart is the function of that name, unless a test has replaced it.
	kernelStart func() time.Time
	// loggedHolder is the last holder that was logged. Only the waiting goroutine uses it.
	loggedHolder string
	// logWatch limits the rate of log messages about a forbidden watch.
	logWatch rate.Sometimes
}

func newStandby(cfg *Config, name string) *standby {
	return &standby{
		cfg:         cfg,
		name:        name,
		observer:    leaseObserver{observation: observation{changed: make(chan struct{})}},
		kernelStart: kernelStart,
		logWatch:    rate.Sometimes{Interval: logInterval},
	}
}

// observe stores the Lease, which is nil if it doesn't exist, and returns the new observation.
//
// The expiry counts from when this process first sees a version, and ignores the times in the
// Lease. The holder counts from when it sent that version, which is earlier. So the holder gives up
// before any other process takes over, even if their clocks disagree. The only exception is a Lease
// that this pod has held before a reboot.
func (s *standby) observe(lease *coordinationv1.Lease) observation {
	return s.observer.update(func(observed *observation) bool {
		var version string
		var duration time.Duration
		if lease != nil {
			version = lease.ResourceVersion
			duration = time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, 0)) * time.Second
		}

		// Ignore a version that is already known. Also ignore the deletion of another process's Lease
		// until that Lease expires, because its holder keeps working until it notices the deletion.
		if lease == nil && observed.isTaken() ||
			observed.seen && observed.version == version {
			return false
		}

		if duration <= 0 {
			duration = s.cfg.LeaseDuration
		}
		if heldBeforeReboot(lease, s.cfg.Identity, s.kernelStart()) {
			duration = min(duration, time.Until(renewalOverdueAt(lease, s.cfg.RetryPeriod)))
		}
		holder := holderOf(lease)
		observed.seen = true
		observed.version = version
		observed.holder = holder
		observed.expires = time.Now().Add(duration)
		if holder != "" {
			observed.lastHeld = lease
		}
		observed.heldByOther = holder != "" && holder != s.cfg.Identity &&
			(s.cfg.Replaces == nil || !s.cfg.Replaces(holder))
		return true
	})
}

// awaitTurn applies Config.Spread and Config.Gate before an attempt to acquire the Lease. It returns
// false if ctx ends first.
func (s *standby) awaitTurn(ctx context.Context) bool {
	for ctx.Err() == nil && !s.pauseRandomly(ctx) {
		s.awaitChance(ctx, s.observer.get().version, false /* attemptFailed */)
	}
	return ctx.Err() == nil && (s.cfg.Gate == nil || s.cfg.Gate(ctx) == nil)
}

// pauseRandomly waits for a random time of up to Config.Spread. It returns false if the watch
// reports another holder, or if ctx ends.
func (s *standby) pauseRandomly(ctx context.Context) bool {
	if s.cfg.Spread <= 0 {
		return true
	}

	pauseEnded := time.After(rand.N(s.cfg.Spread)) //nolint:gosec // Security does not depend on this number.
	for {
		observed := s.observer.get()
		if observed.watched && observed.isTaken() {
			return false
		}
		select {
		case <-ctx.Done():
			return false
		case <-pauseEnded:
			return true
		case <-observed.changed:
		}
	}
}

// logHolder logs each new holder once.
func (s *standby) logHolder(ctx context.Context, observed observation) {
	if observed.heldByOther && s.loggedHolder != observed.holder {
		s.loggedHolder = observed.holder
		klog.FromContext(ctx).Info("Standing by", "lease", klog.KRef(s.cfg.Namespace, s.name), "holder", observed.holder)
	}
}

// awaitChance returns when the Lease is free or expired, when it must be read again, or when ctx
// ends. versionBeforeAttempt is the version of the Lease before the last attempt to acquire it, and
// attemptFailed reports whether that attempt ended with an error.
//
// Returning too early is safe. tryAcquire reads the Lease again and writes it with its resource
// version, so only one contender wins.
func (s *standby) awaitChance(ctx context.Context, versionBeforeAttempt string, attemptFailed bool) {
	retryTimer := time.After(wait.Jitter(s.cfg.RetryPeriod, 1.2))
	for {
		observed := s.observer.get()
		if !observed.heldByOther && (observed.version != versionBeforeAttempt || observed.seen && !attemptFailed) {
			// The Lease is free or deleted, or its holder is this process or a dead predecessor.
			// After a failed attempt, only a new version counts, or the attempts would spin.
			return
		}
		s.logHolder(ctx, observed)

		var retry, expired <-chan time.Time
		if attemptFailed || !observed.watched {
			// Retry a failed attempt after a pause. Without a watch, nothing reports a release, so
			// poll the Lease at the same rate.
			retry = retryTimer
		}
		if observed.heldByOther && !attemptFailed {
			// Each renewal extends the expiry. If the renewals stop, the expiry ends the wait, even if
			// the watch has died unnoticed. A failed attempt disables this, because an expiry in the
			// past would cause an immediate retry.
			expired = time.After(time.Until(observed.expires))
		}

		select {
		case <-ctx.Done():
			return
		case <-retry:
			return
		case <-expired:
			return
		case <-observed.changed:
		}
	}
}

const (
	// pauseAfterWatch is the average pause after a watch has ended.
	pauseAfterWatch = time.Second
	// pauseAfterDenial is the average pause after a watch was denied.
	pauseAfterDenial = time.Minute
	// watchSeconds is the shortest timeout of a watch. The longest is twice as long.
	watchSeconds = 300
)

// watch keeps the observation up to date until ctx ends. If watching is forbidden, only the
// attempts to acquire the Lease update the observation, once per retry period.
func (s *standby) watch(ctx context.Context) {
	logger := klog.FromContext(ctx)
	for ctx.Err() == nil {
		err := s.watchOnce(ctx)
		s.setWatched(false)

		pause := pauseAfterWatch
		if err != nil && ctx.Err() == nil {
			if apierr.Denied(err) {
				pause = pauseAfterDenial
			}
			if apierrors.IsForbidden(err) {
				s.logWatch.Do(func() {
					logger.Info("Watching the leader Lease is forbidden, so it is polled instead; add this RBAC rule",
						"reason", err.Error(), "namespace", s.cfg.Namespace, "rule", leaseRule)
				})
			} else {
				logger.V(2).Info("Cannot watch the leader lease, polling it", "reason", err.Error())
			}
		}

		select {
		case <-ctx.Done():
		case <-time.After(pause/2 + rand.N(pause)): //nolint:gosec // Security does not depend on this number.
		}
	}
}

// watchOnce watches the lease until the watch ends. The first event has the current lease.
func (s *standby) watchOnce(ctx context.Context) error {
	timeout := int64(watchSeconds + rand.IntN(watchSeconds)) //nolint:gosec // Security does not depend on this number.
	watcher, err := s.cfg.Leases.Leases(s.cfg.Namespace).Watch(ctx, metav1.ListOptions{
		FieldSelector:  fields.OneTermEqualSelector(metav1.ObjectNameField, s.name).String(),
		TimeoutSeconds: &timeout,
	})
	if err != nil {
		return fmt.Errorf("watch the lease: %w", err)
	}
	defer watcher.Stop()

	s.setWatched(true)
	for {
		select {
		case <-ctx.Done():
			return nil
		case event, ok := <-watcher.ResultChan():
			if !ok {
				return nil
			}
			if err := s.handle(event); err != nil {
				return fmt.Errorf("watch the lease: %w", err)
			}
		}
	}
}

// setWatched stores whether a watch is established.
func (s *standby) setWatched(on bool) {
	s.observer.update(func(o *observation) bool {
		changed := o.watched != on
		o.watched = on
		return changed
	})
}

// handle updates the observation from a watch event.
func (s *standby) handle(event watch.Event) error {
	if event.Type == watch.Error {
		return apierrors.FromObject(event.Object)
	}
	lease, ok := event.Object.(*coordinationv1.Lease)
	switch {
	case !ok:
		return fmt.Errorf("unexpected object %T", event.Object)
	case event.Type == watch.Deleted:
		s.observe(nil)
	default:
		s.observe(lease)
	}
	return nil
}
