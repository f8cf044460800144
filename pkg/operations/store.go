package operations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/types"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/util/workqueue"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Listener receives changes of operations. Its methods must not block; they may call the Store.
type Listener interface {
	// Changed is called when Stopped, Ended or VolumeEnded may return another result for the claim.
	Changed(claim types.UID)
	// Recovered is called for an operation that another process began and that this process must finish. Its state is Recovered
	// until End is called.
	Recovered(op Operation)
	// Reported is called once for each Lease with an operation that no process holds and that cannot be replayed.
	Reported(lease *coordinationv1.Lease, reason error)
}

// Config configures a Store. All fields are required unless noted otherwise.
type Config struct {
	// Leases is a client for the namespace of the driver. It should have a rate limiter of its own.
	Leases coordinationclient.LeaseInterface
	// Deprecated: Rights is not needed.
	Rights Rights
	// LeaseName is the name of the leader lease, also without leader election. The names of all Leases begin with it.
	LeaseName string
	// Driver is the name of the CSI driver. Node is the name of the node in node deployment, else empty.
	Driver, Node string
	// Identity is the holderIdentity of this process. It must be unique.
	Identity string
	// Exclusive is set if no other process works for the driver while Run does, because of leader election. All operations of
	// earlier processes are then taken over at once.
	Exclusive bool
	// ForeignLeaderSince reports whether another program has held the leader lease since a record was written. It may have
	// served the claim. Nil means no.
	ForeignLeaderSince func(written time.Time) bool
	// SamePod reports whether the holder is an earlier process of this pod, which has certainly ended. Nil means never.
	SamePod func(holder string) bool
	// ReadOnly disables recording (--operation-leases=false). Operations of earlier processes are still taken over.
	ReadOnly bool
	// SharesElectionPriority is set if the API server queues the requests for Leases together with the leader elections of
	// the control plane. Few are then sent at a time, unless the answers are quick.
	SharesElectionPriority bool
	// KeepsConnection is set if nothing else uses the connection of Leases. The Store then sends a request each minute:
	// an idle connection is closed after 90 seconds, and the next claim would wait for a handshake.
	KeepsConnection bool
	// Labels are additional labels for the Leases. Nil means none.
	Labels map[string]string
	// Listener receives changes.
	Listener Listener
}

func (c *Config) validate() error {
	var errs []error
	for _, field := range []struct {
		name    string
		missing bool
	}{
		{"Leases", c.Leases == nil},
		{"LeaseName", c.LeaseName == ""},
		{"Driver", c.Driver == ""},
		{"Identity", c.Identity == ""},
		{"Listener", c.Listener == nil},
	} {
		if field.missing {
			errs = append(errs, fmt.Errorf("no %s", field.name))
		}
	}
	errs = append(errs, c.names().validate())
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("operations: %w", err)
	}
	return nil
}

func (c *Config) names() names { return names{lease: c.LeaseName, driver: c.Driver, node: c.Node} }

var (
	// ErrForgotten means that an administrator ended the operation: the Lease was deleted or annotated.
	ErrForgotten = errors.New("an administrator ended the operation")
	// ErrLost means that another process has taken over the operation.
	ErrLost = errors.New("another process has taken over the operation")
)

// State is the state of an operation.
type State int

const (
	// Waiting means that the operation is not recorded yet: the driver must not be called.
	Waiting State = iota
	// Recorded means that the operation is in a Lease: a later process would find it.
	Recorded
	// Unprotected means that the operation cannot be recorded. The driver may be called.
	Unprotected
	// Recovered means that an earlier process began the operation and this one must finish it. The operation is the one
	// that Listener.Recovered was called with.
	Recovered
	// Lost means that another process has taken over the operation: this one must not continue it.
	Lost
	// Forgotten means that an administrator ended the operation.
	Forgotten
)

// Status is the state of an operation. Err says why it is Waiting or Unprotected. It is nil if the API server has not
// answered yet, or if Config.ReadOnly is set.
type Status struct {
	State State
	Err   error
}

// entry is the operation of a claim.
type entry struct {
	subject
	// state is Waiting only until the first call may be made. Recovered, Lost and Forgotten are final.
	state State
	// content should be in the Lease. stored was written last, at storedAt.
	content, stored content
	storedAt        time.Time
	// renewAfter is the time from storedAt to the next renewal.
	renewAfter time.Duration
	// confirmedAt is when the Lease was last known to have the operation, from a write or a read.
	confirmedAt time.Time
	// encoded is the latest operation that fits into a Lease; nil for none.
	encoded *encoding
	// tooLarge is why the latest request cannot be recorded.
	tooLarge error
	since    time.Time
	slot     *slot
	changed  chan struct{} // wakes the caller that waits for the write
}

// isInLease reports whether a later process would find the operation.
func (e *entry) isInLease() bool { return e.stored.operation != "" }

// Store records operations. Its methods may be called concurrently, for different claims.
type Store struct{ *store }

// store has the fields of a Store, which must remain a comparable type.
type store struct {
	cfg         *Config
	unprotected *prometheus.CounterVec
	background  workqueue.TypedInterface[*slot] // slots with a due request that nobody waits for
	ready       chan struct{}
	markReady   func()
	answered    chan struct{} // wakes Flush
	stopped     chan struct{} // closed when Run ends

	mu        sync.Mutex
	entries   map[types.UID]*entry
	slots     slots
	discovery discovery
	// creates and writes are apart because a quota refuses new Leases while the existing ones can be used.
	creates, writes outage
	failureLogged   bool
	pace            pace
	lastTurn        time.Time // of the latest renewal that takeTurn has planned
	// released is set by Release. stopping is set once free Leases are of no more use.
	released, stopping bool
	// quotaExceededAt and deleteFailedAt decide when free Leases are deleted.
	quotaExceededAt, deleteFailedAt time.Time
	// awaited has the claims and volume names for which VolumeEnded returned false.
	awaited map[types.UID]map[string]*awaited
	// send sends a request in a new goroutine. It is nil unless Run is running.
	send  func(request)
	calls []func() // of the listener, to be made when mu is unlocked
}

// New returns a Store. It sends no requests before Run.
func New(cfg Config) (*Store, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	ready := make(chan struct{})
	return &Store{&store{
		cfg:         &cfg,
		unprotected: newUnprotected(),
		background:  workqueue.NewTyped[*slot](),
		ready:       ready,
		markReady:   sync.OnceFunc(func() { close(ready) }),
		answered:    make(chan struct{}, 1),
		stopped:     make(chan struct{}),
		entries:     map[types.UID]*entry{},
		slots:       slots{},
		pace:        pace{always: cfg.SharesElectionPriority},
		discovery:   discovery{saved: map[string]time.Time{}, asked: make(chan struct{}, 1)},
		awaited:     map[types.UID]map[string]*awaited{},
	}}, nil
}

// Record writes a new operation to a Lease, before its first call. It returns when the Lease is written or when waiting
// for that is given up; Waiting means that ctx has ended. If another process has a record for the claim, Record adopts
// that one and returns Recovered. delayed is called with the errors that prolong the wait.
func (s *Store) Record(ctx context.Context, op Operation, delayed func(error)) Status {
	e, _ := s.put(op, true)
	return s.await(ctx, e, true, delayed)
}

// Rewrite is Record before each further call, also of a recovered operation. It writes nothing if the Lease has this
// operation already, but may read the Lease as Confirm does.
func (s *Store) Rewrite(ctx context.Context, op Operation) Status {
	e, _ := s.put(op, false)
	return s.await(ctx, e, false, func(error) {})
}

// put sets the operation of a claim. The first request of an operation replaces no other.
func (s *Store) put(op Operation, first bool) (e *entry, added bool) {
	op.Driver = s.cfg.Driver
	op.Node = s.cfg.Node
	encoded, err := s.lastEncoding(op.Claim.UID).update(op)
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[op.Claim.UID]; e != nil && first {
		return e, false
	}
	e = s.entryOf(&op)
	if e.tooLarge = err; err == nil {
		e.encoded = encoded
		e.content = content{operation: encoded.text, status: statusOf(&op)}
	}
	return e, first
}

// entryOf returns the entry for the operation, and adds it if necessary. mu is held.
func (s *Store) entryOf(op *Operation) *entry {
	e := s.entries[op.Claim.UID]
	if e == nil {
		e = &entry{since: time.Now(), changed: make(chan struct{}, 1)}
		s.entries[op.Claim.UID] = e
	}
	e.subject = subjectOf(op)
	return e
}

func (s *Store) await(ctx context.Context, e *entry, first bool, delayed func(error)) Status {
	for start := time.Now(); ; {
		result, deadline := s.advance(e, first, start)
		if result.State != Waiting {
			return result
		}
		if result.Err != nil {
			delayed(result.Err)
		}
		select {
		case <-e.changed:
		case <-time.After(time.Until(deadline)):
		case <-ctx.Done():
			return result
		}
	}
}

// advance starts the write of the operation and returns its status. A wait that began at start ends at the deadline.
//
// A call goes ahead without its record at the deadline, and at once after a refusal or while records are late. That risks
// a leak if the process dies during the call, but waiting would stop all provisioning for as long as Leases fail. It
// never goes ahead for an operation that is known to be lost or forgotten.
func (s *Store) advance(e *entry, first bool, start time.Time) (_ Status, deadline time.Time) {
	s.mu.Lock()
	defer s.unlock()
	now := time.Now()
	if s.entries[e.claim] != e {
		return Status{State: Lost}, now
	}
	if e.state == Waiting && e.slot == nil {
		s.adoptFor(e.claim, leaseAbandoned, leaseHeld)
	}
	switch {
	case e.state == Lost, e.state == Forgotten, e.state == Recovered && first:
		return Status{State: e.state}, now
	case e.tooLarge != nil:
		return s.proceed(e, e.tooLarge), now
	case s.cfg.ReadOnly, e.isStored(now) && !e.needsConfirmation(now):
		return s.proceed(e, nil), now
	}

	deadline = s.discovery.askAgain(now)
	if now.Before(deadline) {
		return Status{State: Waiting}, deadline
	}

	obstacle, err := s.assignSlot(e, now)
	if err != nil {
		return s.proceed(e, err), now
	}
	if now.Sub(start) >= recordWait && !s.pace.isLate(now) {
		s.pace.missed(now)
		s.wakeCalls()
	}
	deadline = obstacle.deadline(start, now, recordWait)
	if e.slot != nil && now.Before(deadline) {
		s.hurry(e.slot) // a late record still protects a long call
	}
	if !now.Before(deadline) || s.pace.isLate(now) {
		return s.proceed(e, cmp.Or(obstacle.cause(now), errNoAnswer)), now
	}
	return Status{State: Waiting, Err: obstacle.cause(now)}, deadline
}

// assignSlot gives the operation a slot if it can. It returns the state of the requests that its record depends on now,
// or errLimit if all Leases are in use. mu is held.
//
// No slot is given before the first search has succeeded. An earlier process may have left a record of the claim, which
// must be adopted: a new operation beside it could ask for another volume. Nor is one given while updates fail open,
// because its record could be neither renewed nor cleared, and a later process would replay it.
//
// An existing Lease goes before a new one, since it also works under a quota. That overwrites nothing of value: choose
// offers only Leases whose operation has ended and holds back no deletion. If another process has taken the Lease or its
// number meanwhile, the write conflicts, handleRead detaches the slot, and the operation gets another one.
//
// While creates fail open no slot is added, so that requests don't grow with the claims. One slot keeps trying, and its
// success ends the outage (giveUpCreating).
func (s *Store) assignSlot(e *entry, now time.Time) (*outage, error) {
	switch {
	case !s.discovery.done: // the claim may have a record
		return &s.discovery.failure, nil
	case s.writes.failsOpen(now):
		return &s.writes, nil
	}
	if e.slot == nil {
		switch e.slot = s.slots.choose(e.claim, now); {
		case e.slot != nil:
		case s.creates.failsOpen(now):
			return &s.creates, nil
		case len(s.slots) >= maxLeases:
			return nil, errLimit
		default:
			e.slot = s.slots.add()
		}
		e.slot.entry = e
	}
	return s.obstacleOf(e.slot), nil
}

// obstacleOf returns the state of the requests that the slot depends on. mu is held.
func (s *Store) obstacleOf(slot *slot) *outage {
	switch {
	case apierr.Refused(slot.failure.err): // admission may refuse single Leases
		return &slot.failure
	case slot.lease == nil:
		return &s.creates
	}
	return &s.writes
}

// proceed allows a call. cause is why the latest content is not written, if that is so. mu is held.
func (s *Store) proceed(e *entry, cause error) Status {
	result := Status{State: Unprotected, Err: cause}
	if e.isInLease() {
		result = Status{State: Recorded}
	}
	if e.state == Waiting {
		e.state = result.State
		if result.Err != nil {
			s.unprotected.WithLabelValues(unprotectedReason(cause)).Inc()
		}
	}
	return result
}

// SetProgress writes the progress of the claim's operation in the background, if it has changed.
func (s *Store) SetProgress(claim types.UID, progress provisioning.Progress) {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil && e.slot != nil && e.content.status.Progress != progress {
		e.content.status.Progress = progress
		s.schedule(e.slot)
	}
}

// Stopped returns ErrForgotten or ErrLost if this process must not continue the operation of the claim, else nil. It
// sends no request: the renewal of the Lease notices both, and Listener.Changed is called then.
func (s *Store) Stopped(claim types.UID) error {
	s.mu.Lock()
	defer s.unlock()
	switch e := s.entries[claim]; {
	case e == nil:
	case e.state == Lost:
		return ErrLost
	case e.state == Forgotten:
		return ErrForgotten
	}
	return nil
}

// LeaseOf returns the Lease with the operation of the claim, nil if there is none. It is read-only.
func (s *Store) LeaseOf(claim types.UID) *coordinationv1.Lease {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil && e.slot != nil {
		return e.slot.lease
	}
	return nil
}

// wakeCalls lets all that wait for a record look again. mu is held.
func (s *Store) wakeCalls() {
	for _, e := range s.entries {
		signal(e.changed)
	}
}

// notify calls Listener.Changed when mu is unlocked.
func (s *Store) notify(claim types.UID) {
	s.calls = append(s.calls, func() { s.cfg.Listener.Changed(claim) })
}

// unlock unlocks mu and calls the listener, which may call the Store.
func (s *Store) unlock() {
	calls := s.calls
	s.calls = nil
	s.mu.Unlock()
	for _, call := range calls {
		call()
	}
}

func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// End ends the operation of the claim. The next operation replaces it in its Lease; after a second without one the Lease
// is cleared. It does nothing if the claim has no operation.
func (s *Store) End(claim types.UID) { s.EndAt(claim, time.Time{}) }

// EndAt is End, but the record stays until that time, and Ended is false so long. The record gets the time as
// Progress.EndsAt, and is renewed, so that an administrator can end it earlier.
func (s *Store) EndAt(claim types.UID, holdUntil time.Time) {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil {
		s.end(e, holdUntil)
	}
}

// Withdraw ends the operation of a claim for which the driver was not called. It does not end an operation that an
// earlier process began, because that process may have called the driver.
func (s *Store) Withdraw(claim types.UID) {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil && e.state != Recovered {
		s.end(e, time.Time{})
	}
}

func (s *Store) end(e *entry, holdUntil time.Time) {
	delete(s.entries, e.claim)
	if slot := e.slot; slot != nil {
		if time.Now().Before(holdUntil) && slot.mayContain(e.claim) {
			e.content.status.EndsAt = holdUntil
			slot.finished = e
		}
		detach(slot)
		s.schedule(slot)
	}
	s.wakeDeletion(e.claim)
	s.adoptFor(e.claim, leaseAbandoned) // concurrent processes may have left a record each
}

// detach takes the operation, if any, from the slot. mu is held.
func detach(slot *slot) {
	if e := slot.entry; e != nil {
		e.slot = nil
		slot.entry = nil
		slot.endedAt = time.Now()
		slot.awaited = false
		signal(e.changed)
	}
}

// VolumeSaved ends the records that other processes have of the volume with that name, because it has a
// PersistentVolume. This includes those that the next search finds, when the PersistentVolume may be gone.
func (s *Store) VolumeSaved(name string) {
	s.mu.Lock()
	defer s.unlock()
	if !s.cfg.Exclusive && s.needsSearch() && !apierr.Refused(s.discovery.failure.err) {
		s.discovery.saved[name] = time.Now()
	}
	for _, slot := range s.slots {
		if f := slot.foreign; f != nil && f.op != nil && f.op.VolumeName == name {
			s.reclaim(slot)
		}
	}
}
