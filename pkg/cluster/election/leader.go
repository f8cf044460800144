package election

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	coordinationv1client "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

const (
	// logInterval is the shortest time between two log messages about the same kind of failure.
	logInterval = 30 * time.Second
	// component is the label for leader election in the metric of recovered panics.
	component = "leader election"
)

// Config configures a Leader. All fields are required unless they say otherwise.
type Config struct {
	// Leases should be a dedicated client without a rate limit, so that nothing delays a renewal.
	// It must have no timeout, which would end the watch. The Leader sets one for each request.
	Leases coordinationv1client.LeasesGetter
	// Lock is the name of the driver. The Lease is named LeaseName(Lock).
	Lock string
	// Namespace is the namespace of the Lease.
	Namespace string
	// Identity is the unique identity of this process, as returned by Holder.Identity.
	Identity string
	// Replaces reports whether the process with the given identity is dead, so that its Lease may
	// be acquired before it expires. It is optional. See Holder.Replaces.
	Replaces func(identity string) bool
	// LeaseDuration is how long the Lease lasts after a renewal. As in client-go, the durations
	// must satisfy LeaseDuration > RenewDeadline > RetryPeriod > 0.
	LeaseDuration time.Duration
	// RenewDeadline is how long after its last renewal the leader may still start new work.
	RenewDeadline time.Duration
	// RetryPeriod is the time between renewals, and the shortest pause before a standby polls again.
	RetryPeriod time.Duration
	// DrainTimeout is how long calls in flight may continue after the context of Run has ended. If
	// it is zero, they are canceled immediately.
	DrainTimeout time.Duration
	// Labels and Annotations are optional, and are added to the Lease with each write.
	Labels      map[string]string
	Annotations map[string]string
	// Gate, if set, is called before each attempt to acquire the Lease. It blocks while this
	// process must not become the leader, and returns an error only after its context has ended.
	Gate func(context.Context) error
	// Spread is for a Lease with hundreds of contenders. Each contender waits for a random time of up
	// to Spread before it tries to acquire a free Lease, and doesn't try if another one was faster.
	// Zero disables the wait, which gives the fastest failover.
	Spread time.Duration
	// Events is optional, and records when this process starts and stops leading.
	Events resourcelock.EventRecorder
}

// ErrLeaseLost means that the Lease couldn't be renewed, or that another process has acquired it.
var ErrLeaseLost = errors.New("the leader lease is lost")

// healthMargin is how long after the expiry of its lease a leader still reports being healthy.
const healthMargin = 20 * time.Second

// Leader acquires a Lease, and runs the leader's work while it holds that Lease. Draining means
// waiting for the calls in flight to finish. The methods may be called concurrently.
//
//	standby ──lease is free or expired──▶ leading ──context ends──▶ draining ─▶ release lease ─▶ nil
//	   │ context ends                        │ lease not renewed, or held by another process
//	   ▼                                     ▼
//	  nil, lease unchanged                  draining, at most until the lease expires ─▶ ErrLeaseLost
type Leader struct {
	cfg *Config
	// name is the name of the Lease.
	name    string
	client  *leaseClient
	standby *standby
	// readAheadResult delivers the Lease that ReadAhead has read. It is nil if ReadAhead wasn't
	// called, or once the first attempt to acquire the Lease has used the result.
	readAheadResult chan earlyRead
	// answered is set once an attempt has acquired the Lease, or found that another process has it.
	answered atomic.Bool

	// mu guards the following fields.
	mu      sync.Mutex
	leading bool
	// lost reports that the Lease has expired, or that another process has acquired it.
	lost bool
	// renewedAt is when the last successful renewal was sent.
	renewedAt time.Time
	// changed is closed and replaced at each renewal, and when the Lease is lost.
	changed chan struct{}
	// earlierHolders is set by each attempt that finds the Lease available, before its write.
	earlierHolders predecessors
}

// NewLeader returns a Leader, or an error if cfg is invalid. It sends no requests.
func NewLeader(cfg Config) (*Leader, error) {
	var errs []error
	if cfg.Leases == nil {
		errs = append(errs, errors.New("no client for leases"))
	}
	if cfg.Lock == "" || cfg.Namespace == "" || cfg.Identity == "" {
		errs = append(errs, fmt.Errorf("lock %q, namespace %q and identity %q must not be empty",
			cfg.Lock, cfg.Namespace, cfg.Identity))
	}
	if cfg.LeaseDuration <= cfg.RenewDeadline || cfg.RenewDeadline <= cfg.RetryPeriod || cfg.RetryPeriod <= 0 {
		errs = append(errs, fmt.Errorf("lease duration %s must be above renew deadline %s, "+
			"which must be above retry period %s, which must be above zero",
			cfg.LeaseDuration, cfg.RenewDeadline, cfg.RetryPeriod))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("leader election: %w", err)
	}

	name := LeaseName(cfg.Lock)
	l := &Leader{cfg: &cfg, name: name, standby: newStandby(&cfg, name), changed: make(chan struct{})}
	l.client = newLeaseClient(&cfg, name, l.Leading)
	l.setLeading(false)
	return l, nil
}

// Leading reports whether this process is the leader. Before an operation that only the leader may
// start, use Holds instead.
func (l *Leader) Leading() bool {
	leading, _ := l.state()
	return leading
}

// Healthy returns an error if this process is still leading 20 seconds after its Lease has expired,
// which means that it hangs. A standby is always healthy.
func (l *Leader) Healthy() error {
	leading, renewedAt := l.state()
	if age := time.Since(renewedAt); leading && age > l.cfg.LeaseDuration+healthMargin {
		return fmt.Errorf("failed to renew the leader lease %s/%s for %s", l.cfg.Namespace, l.name, age.Round(time.Second))
	}
	return nil
}

// Ready returns an error in the following three cases. Once the API server has answered, an outage
// doesn't affect readiness.
//
//   - The API server hasn't answered an attempt to acquire the Lease yet.
//   - It has refused all of this process's requests for the Lease so far.
//   - It has refused this process's last write, and no other process holds the Lease.
func (l *Leader) Ready() error {
	observed := l.standby.observer.get()
	err := l.client.refusal(!observed.isTaken())

	// With Spread, a process that sees a holder makes no attempt, so the watch is its only answer.
	onlyWatches := l.cfg.Spread > 0 && observed.lastHeld != nil
	if err == nil && !l.answered.Load() && !onlyWatches {
		err = errors.New("no response from the API server yet")
	}
	if err != nil {
		return fmt.Errorf("leader lease %s/%s: %w", l.cfg.Namespace, l.name, err)
	}
	return nil
}

// Holds returns nil if this process may start an operation as the leader, even while it drains.
// The process must not have lost the Lease, and must have sent its last successful renewal within
// the renew deadline. Holds doesn't block.
func (l *Leader) Holds() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.holdsLocked()
}

// holdsLocked is Holds for callers that hold mu.
func (l *Leader) holdsLocked() error {
	switch age := time.Since(l.renewedAt); {
	case l.lost: // This comes first, so that await still sees the loss after Run has returned.
		return ErrLeaseLost
	case !l.leading:
		return errors.New("this process does not hold the leader lease")
	case age >= l.cfg.RenewDeadline:
		return fmt.Errorf("the leader lease was last renewed %s ago and may expire soon", age.Round(time.Millisecond))
	}
	return nil
}

// Gate blocks until Holds returns nil, and fails only if ctx ends first. Call it before new work.
func (l *Leader) Gate(ctx context.Context) error {
	return l.await(ctx, func(error) bool { return false })
}

// AwaitRenewal is like Holds, but is for work that has already begun. If the last renewal is too
// old, it waits until the Lease is renewed or lost, or until ctx ends. Call it while leading.
func (l *Leader) AwaitRenewal(ctx context.Context) error {
	return l.await(ctx, func(err error) bool { return errors.Is(err, ErrLeaseLost) })
}

// await waits until Holds returns nil or an error for which isFinal is true, and returns that result.
func (l *Leader) await(ctx context.Context, isFinal func(error) bool) error {
	for {
		l.mu.Lock()
		err := l.holdsLocked()
		changed := l.changed
		l.mu.Unlock()
		if err == nil || isFinal(err) {
			return err
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *Leader) state() (leading bool, renewedAt time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leading, l.renewedAt
}

func (l *Leader) setLeading(on bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leading = on
	status := 0.0
	if on {
		status = 1
	}
	masterStatus.WithLabelValues(l.name).Set(status)
}

// heldUntil returns the time before which no other process acquires the lease.
func (l *Leader) heldUntil() time.Time {
	_, renewedAt := l.state()
	return renewedAt.Add(l.cfg.LeaseDuration)
}

// markLost marks the Lease as lost, and returns how long calls in flight may continue. They get
// LeaseDuration − RenewDeadline, but must end by heldUntil, when another process may start to lead.
func (l *Leader) markLost() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lost = true
	l.wake()
	return max(0, min(time.Until(l.renewedAt.Add(l.cfg.LeaseDuration)), l.cfg.LeaseDuration-l.cfg.RenewDeadline))
}

// noteRenewal stores the time at which a successful renewal was sent. Counting from that time is
// safe, because other processes count from the later time at which they see the renewal.
func (l *Leader) noteRenewal(sent time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if sent.After(l.renewedAt) { // Responses may arrive out of order.
		l.renewedAt = sent
	}
	l.wake()
}

// wake makes the callers of await check again. The caller must hold mu.
func (l *Leader) wake() {
	close(l.changed)
	l.changed = make(chan struct{})
}
