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
	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/legacyregistry"
)

const (
	// reportInterval is the shortest time between equal log lines.
	reportInterval = 30 * time.Second
	// component is the label of leader election in the panic metric.
	component = "leader election"
)

// Config configures a Leader. All fields are required unless they say otherwise.
type Config struct {
	// Leases should be a client without rate limit and without other users, so that nothing delays a renewal. It must have
	// no timeout, which would end the watch; Leader sets one for each request.
	Leases coordinationv1client.LeasesGetter
	// Lock is the name of the driver. The name of the lease is LeaseName(Lock).
	Lock string
	// Namespace of the lease.
	Namespace string
	// Identity is the unique identity of this process; see Holder.
	Identity string
	// Replaces reports whether the process with that identity is dead, so that this one may acquire its lease before it
	// expires; see Holder. Nil means never.
	Replaces func(identity string) bool
	// LeaseDuration, RenewDeadline and RetryPeriod are as in client-go: LeaseDuration > RenewDeadline > RetryPeriod > 0.
	LeaseDuration, RenewDeadline, RetryPeriod time.Duration
	// DrainTimeout is how long calls in flight may continue after the context of Run has ended. 0 means not at all.
	DrainTimeout time.Duration
	// Labels and Annotations are added to the lease with each write. Optional.
	Labels, Annotations map[string]string
	// Gate is called before each attempt to acquire the lease. It blocks while this process must not become the leader,
	// and returns an error only after its context has ended. Optional.
	Gate func(context.Context) error
	// Spread is for a lease with hundreds of contenders. Each waits for a random time up to Spread before it tries to
	// acquire a free lease, and does not try if another one has acquired it meanwhile. 0 means no wait, for the fastest
	// failover.
	Spread time.Duration
	// Events records when this process becomes the leader and when it stops leading. Optional.
	Events resourcelock.EventRecorder
}

// ErrLeaseLost means that the lease could not be renewed, or that another process has acquired it.
var ErrLeaseLost = errors.New("the leader lease is lost")

// healthMargin is how long after the expiry of its lease a leader still reports being healthy.
const healthMargin = 20 * time.Second

// Leader acquires a lease and works while it holds it. Its methods may be called concurrently.
//
//	standby ──lease is free or expired──▶ leading ──context ends──▶ draining ─▶ release lease ─▶ nil
//	   │ context ends                        │ lease not renewed, or held by another process
//	   ▼                                     ▼
//	  nil, lease unchanged                  draining, at most until the lease expires ─▶ ErrLeaseLost
type Leader struct {
	cfg     *Config
	name    string // of the lease
	client  *leaseClient
	standby *standby
	// ahead has the result of ReadAhead. It is nil without one, and once the first attempt has taken it.
	ahead chan earlyRead
	// answered is set once an attempt has acquired the lease, or has found that another process was first.
	answered atomic.Bool

	mu      sync.Mutex
	leading bool          // guarded by mu
	lost    bool          // guarded by mu: see ErrLeaseLost
	renewed time.Time     // guarded by mu: when the last successful renewal was sent
	signal  chan struct{} // guarded by mu: closed by the next renewal, and by the loss of the lease
	before  predecessors  // guarded by mu: set by each attempt to acquire the lease
}

// NewLeader returns an error if cfg is invalid. It sends no request.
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
	l := &Leader{cfg: &cfg, name: name, standby: newStandby(&cfg, name), signal: make(chan struct{})}
	l.client = newLeaseClient(&cfg, name, l.Leading)
	registerMetrics()
	l.setLeading(false)
	return l, nil
}

// Leading reports whether this process is the leader. Use Holds before an operation that only the leader may start.
func (l *Leader) Leading() bool {
	leading, _ := l.state()
	return leading
}

// Healthy returns an error if this process is still leading 20 s after its lease has expired, which means that it
// hangs. A standby is always healthy.
func (l *Leader) Healthy() error {
	leading, renewed := l.state()
	if age := time.Since(renewed); leading && age > l.cfg.LeaseDuration+healthMargin {
		return fmt.Errorf("failed to renew the leader lease %s/%s for %s", l.cfg.Namespace, l.name, age.Round(time.Second))
	}
	return nil
}

// Ready returns an error until the API server has answered an attempt to acquire the lease. It also does if this
// process cannot lead because the API server refuses it: all requests for the lease so far, or the last write while no
// other process holds the lease. After the first answer, an unavailable API server changes nothing.
func (l *Leader) Ready() error {
	seen := l.standby.observer.get()
	err := l.client.refusal(!seen.taken())
	// With Spread, a process that sees a holder makes no attempt, so the watch is its only answer.
	onlyWatches := l.cfg.Spread > 0 && seen.lastHeld != nil
	if err == nil && !l.answered.Load() && !onlyWatches {
		err = errors.New("no response from the API server yet")
	}
	if err != nil {
		return fmt.Errorf("leader lease %s/%s: %w", l.cfg.Namespace, l.name, err)
	}
	return nil
}

// Holds returns nil if this process may start an operation as the leader, also while it drains: it has sent the last
// successful renewal within the renew deadline, and has not lost the lease. It does not block.
func (l *Leader) Holds() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.holds()
}

// holds is Holds for callers that hold mu.
func (l *Leader) holds() error {
	switch age := time.Since(l.renewed); {
	case l.lost: // first: a waiter may look only after Run has returned
		return ErrLeaseLost
	case !l.leading:
		return errors.New("this process does not hold the leader lease")
	case age >= l.cfg.RenewDeadline:
		return fmt.Errorf("the leader lease was last renewed %s ago and may expire soon", age.Round(time.Millisecond))
	}
	return nil
}

// Gate blocks until Holds returns nil. It returns an error only if ctx ends first. Call it before new work.
func (l *Leader) Gate(ctx context.Context) error {
	return l.await(ctx, func(error) bool { return false })
}

// AwaitRenewal is Holds for work that has begun: if the lease is too old, it waits until that is renewed or lost, or
// until ctx ends. Call it while leading.
func (l *Leader) AwaitRenewal(ctx context.Context) error {
	return l.await(ctx, func(err error) bool { return errors.Is(err, ErrLeaseLost) })
}

// await returns the first result of Holds that is nil or final.
func (l *Leader) await(ctx context.Context, final func(error) bool) error {
	for {
		l.mu.Lock()
		err := l.holds()
		signal := l.signal
		l.mu.Unlock()
		if err == nil || final(err) {
			return err
		}
		select {
		case <-signal:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *Leader) state() (leading bool, renewed time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leading, l.renewed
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
	_, renewed := l.state()
	return renewed.Add(l.cfg.LeaseDuration)
}

// lose marks the lease as lost, and returns how long calls in flight may continue: never beyond heldUntil, from when
// another process may lead and make calls of its own.
func (l *Leader) lose() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lost = true
	l.wake()
	return max(0, min(time.Until(l.renewed.Add(l.cfg.LeaseDuration)), l.cfg.LeaseDuration-l.cfg.RenewDeadline))
}

// noteRenewal stores the time at which a successful renewal was sent. For other processes the lease lasts longer,
// because they count from the time at which they see the renewal.
func (l *Leader) noteRenewal(sent time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if sent.After(l.renewed) { // the answers to two requests may overtake each other
		l.renewed = sent
	}
	l.wake()
}

// wake makes await look again. The caller holds mu.
func (l *Leader) wake() {
	close(l.signal)
	l.signal = make(chan struct{})
}

// The metrics have the names and the meaning of those of client-go.
var (
	masterStatus = metrics.NewGaugeVec(&metrics.GaugeOpts{
		Name: "leader_election_master_status", StabilityLevel: metrics.ALPHA,
		Help: "1 if this process holds the Lease with that name, 0 if it is on standby.",
	}, []string{"name"})
	slowRenewals = metrics.NewCounterVec(&metrics.CounterOpts{
		Name: "leader_election_slowpath_total", StabilityLevel: metrics.ALPHA,
		Help: "Renewals of the lease with that name that needed more than one request.",
	}, []string{"name"})
)

var registerMetrics = sync.OnceFunc(func() { legacyregistry.MustRegister(masterStatus, slowRenewals) })

// ExpectElection serves leader_election_master_status as 0 before there is a Leader, so that a process that never gets
// as far shows that it does not lead. The name of the lease is empty until setLock is called with Config.Lock.
func ExpectElection() (setLock func(string)) {
	registerMetrics()
	masterStatus.WithLabelValues("").Set(0)
	return func(lock string) {
		masterStatus.WithLabelValues(LeaseName(lock)).Set(0)
		masterStatus.DeleteLabelValues("")
	}
}
