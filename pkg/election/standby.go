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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
)

// observation is the lease as last read or reported by the watch.
type observation struct {
	seen    bool   // false before the first observation
	version string // resource version; "" if there was no lease
	holder  string
	other   bool          // the holder is another process, which may be alive
	expires time.Time     // by the local clock: the time of the observation plus the duration of the lease
	watched bool          // a watch is established
	changed chan struct{} // closed by the next change
	// lastHeld is the last version of the lease that had a holder, nil for none.
	lastHeld *coordinationv1.Lease
}

// taken reports whether another process holds the lease, and it has not expired.
func (o observation) taken() bool { return o.other && time.Now().Before(o.expires) }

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

// change calls f, which may change the observation. If f returns true, the channel changed is closed.
func (o *leaseObserver) change(f func(*observation) bool) observation {
	o.mu.Lock()
	defer o.mu.Unlock()
	if f(&o.observation) {
		close(o.changed)
		o.changed = make(chan struct{})
	}
	return o.observation
}

// standby watches the lease, and waits until this process may try to acquire it. One goroutine may wait while another
// watches.
type standby struct {
	cfg          *Config
	name         string // of the lease
	observer     leaseObserver
	loggedHolder string         // the last holder that was logged; used by the waiting goroutine only
	logWatch     rate.Sometimes // limits the rate of log lines about a forbidden watch
}

func newStandby(cfg *Config, name string) *standby {
	return &standby{
		cfg: cfg, name: name,
		observer: leaseObserver{observation: observation{changed: make(chan struct{})}},
		logWatch: rate.Sometimes{Interval: reportInterval},
	}
}

// observe stores the lease, nil if there is none, and returns the new observation. The deletion of a lease that another
// process holds is ignored until the lease expires, because its holder continues to work until it notices the deletion.
//
// The expiry counts from when this process first sees a version, and ignores the times in it. The holder counts from
// when it sent that version, which is earlier, so it has given up before anybody takes over, whatever the clocks show.
func (s *standby) observe(lease *coordinationv1.Lease) observation {
	return s.observer.change(func(o *observation) bool {
		var version string
		var duration time.Duration
		if lease != nil {
			version = lease.ResourceVersion
			duration = time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, 0)) * time.Second
		}
		if lease == nil && o.taken() || o.seen && o.version == version {
			return false
		}
		if duration <= 0 {
			duration = s.cfg.LeaseDuration
		}
		holder := holderOf(lease)
		o.seen = true
		o.version = version
		o.holder = holder
		o.expires = time.Now().Add(duration)
		if holder != "" {
			o.lastHeld = lease
		}
		o.other = holder != "" && holder != s.cfg.Identity && (s.cfg.Replaces == nil || !s.cfg.Replaces(holder))
		return true
	})
}

// mayTry waits until this process may try to acquire the lease. It returns false if ctx ends first.
func (s *standby) mayTry(ctx context.Context) bool {
	for ctx.Err() == nil && !s.spread(ctx) {
		s.wait(ctx, s.observer.get().version, false)
	}
	return ctx.Err() == nil && (s.cfg.Gate == nil || s.cfg.Gate(ctx) == nil)
}

// spread waits for a random time up to Spread. It returns false if the watch reports another holder, or if ctx ends.
func (s *standby) spread(ctx context.Context) bool {
	if s.cfg.Spread <= 0 {
		return true
	}
	waited := time.After(rand.N(s.cfg.Spread)) //nolint:gosec // not for security
	for {
		o := s.observer.get()
		if o.watched && o.taken() {
			return false
		}
		select {
		case <-ctx.Done():
			return false
		case <-waited:
			return true
		case <-o.changed:
		}
	}
}

// logHolder logs each new holder once.
func (s *standby) logHolder(ctx context.Context, o observation) {
	if o.other && s.loggedHolder != o.holder {
		s.loggedHolder = o.holder
		klog.FromContext(ctx).Info("Standing by", "lease", klog.KRef(s.cfg.Namespace, s.name), "holder", o.holder)
	}
}

// wait returns when the lease is free or expired, when it must be read again, or when ctx ends. before is the version
// of the lease before the last attempt, failed whether that ended with an error.
//
// Returning too early is safe: tryAcquire reads the lease again and writes with its resource version, so of all who try,
// one wins. What wait must avoid is to sleep for ever, and to spin:
//
//   - While another process holds the lease, each renewal closes changed and moves the expiry. If they stop, the expiry
//     ends the wait, also when the watch has died unnoticed.
//   - Without a watch nothing reports a release, so the lease is read once per retry period.
//   - After a failed attempt, a lease that was free or expired is still so, and would end the wait at once. So only the
//     retry period ends it, or a new version without another holder.
func (s *standby) wait(ctx context.Context, before string, failed bool) {
	retry := time.After(wait.Jitter(s.cfg.RetryPeriod, 1.2))
	for {
		o := s.observer.get()
		if !o.other && (o.version != before || o.seen && !failed) {
			return // the lease is free or deleted, or its holder is this process or one that it replaces
		}
		s.logHolder(ctx, o)
		var retryDue, expired <-chan time.Time
		if failed || !o.watched {
			retryDue = retry
		}
		if o.other && !failed {
			expired = time.After(time.Until(o.expires))
		}
		select {
		case <-ctx.Done():
			return
		case <-retryDue:
			return
		case <-expired:
			return
		case <-o.changed:
		}
	}
}

const (
	// watchRetry and watchDenied are the average pauses after a watch has ended and after it was denied.
	watchRetry  = time.Second
	watchDenied = time.Minute
	// watchSeconds is the shortest timeout of a watch; the longest is twice that.
	watchSeconds = 300
)

// watch updates the observation until ctx ends. If the watch is forbidden, only the attempts to acquire the lease
// update it, once per retry period.
func (s *standby) watch(ctx context.Context) {
	logger := klog.FromContext(ctx)
	for ctx.Err() == nil {
		err := s.watchOnce(ctx)
		s.setWatched(false)
		pause := watchRetry
		if err != nil && ctx.Err() == nil {
			if apierr.Denied(err) {
				pause = watchDenied
			}
			if apierrors.IsForbidden(err) {
				s.logWatch.Do(func() {
					logger.Info("Watching the leader Lease is forbidden, so it is polled instead; add this RBAC rule", "reason", err.Error(),
						"namespace", s.cfg.Namespace, "rule", leaseRule)
				})
			} else {
				logger.V(2).Info("Cannot watch the leader lease, polling it", "reason", err.Error())
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause/2 + rand.N(pause)): //nolint:gosec // not for security
		}
	}
}

// watchOnce watches the lease until the watch ends. The first event has the current lease.
func (s *standby) watchOnce(ctx context.Context) error {
	timeout := int64(watchSeconds + rand.IntN(watchSeconds)) //nolint:gosec // not for security
	w, err := s.cfg.Leases.Leases(s.cfg.Namespace).Watch(ctx, metav1.ListOptions{
		FieldSelector:  fields.OneTermEqualSelector(metav1.ObjectNameField, s.name).String(),
		TimeoutSeconds: &timeout,
	})
	if err != nil {
		return fmt.Errorf("watch the lease: %w", err)
	}
	defer w.Stop()
	s.setWatched(true)
	for {
		select {
		case <-ctx.Done():
			return nil
		case event, ok := <-w.ResultChan():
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
	s.observer.change(func(o *observation) bool {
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
