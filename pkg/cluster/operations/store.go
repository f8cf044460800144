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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Listener is notified of changes to the CreateVolume operations that a Store records in Leases.
// Its methods must not block, but they may call the Store.
type Listener interface {
	// Changed is called when Stopped or ClearForDeletion may return another result for the claim.
	Changed(claim types.UID)
	// Recovered is called for an operation that another process began and that this process must
	// finish. The operation's state is Recovered until EndAt is called.
	Recovered(op Operation)
	// CleanupFound is called whenever a record with a Cleanup is read, even if its holder may be alive.
	CleanupFound(op Operation)
	// Reported is called once for each Lease with an abandoned operation that can't be replayed.
	Reported(lease *coordinationv1.Lease, reason error)
}

// Config configures a Store. All fields are required unless noted otherwise.
type Config struct {
	// Leases is a client for the namespace of the driver. It should have a rate limiter of its own.
	Leases coordinationclient.LeaseInterface
	// LeaseName is the name of the leader Lease, and is needed even without leader election. The
	// names of all operation Leases begin with it.
	LeaseName string
	// Driver is the name of the CSI driver.
	Driver string
	// Node is the sidecar's node with --node-deployment. Otherwise it is empty.
	Node string
	// Identity is the holderIdentity of this process. It must be unique.
	Identity string
	// Exclusive means that leader election keeps other processes from working for the driver while
	// Run is running. All operations of earlier processes are then taken over immediately.
	Exclusive bool
	// ForeignLeaderSince reports whether another program has held the leader Lease since a record
	// was written, and so may have served the claim. If it is nil, the Store assumes that none has.
	ForeignLeaderSince func(written time.Time) bool
	// SamePod reports whether the holder is an earlier process of this pod, which has certainly
	// ended. If it is nil, no holder counts as such a process.
	SamePod func(holder string) bool
	// Versions is optional, and returns the resource versions that the caches have reached. The version
	// of the claims must be empty unless that cache has the claim. It must not call the Store.
	Versions func(claim types.UID) (pvs, claims string)
	// ReadOnly disables recording (--operation-leases=false). The operations of earlier processes
	// are still taken over.
	ReadOnly bool
	// SharesElectionPriority means that the API server queues the requests for Leases together with
	// the leader elections of the control plane. The Store then sends only a few at a time, unless
	// the responses are quick.
	SharesElectionPriority bool
	// KeepsConnection makes the Store send a request every minute. Set it if nothing else uses the
	// connection of Leases. An idle connection is closed after 90 seconds, and the next claim would
	// have to wait for a handshake.
	KeepsConnection bool
	// Labels are optional, additional labels for the Leases.
	Labels   map[string]string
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
	// ErrForgotten means that an administrator ended the operation by deleting or annotating its Lease.
	ErrForgotten = errors.New("an administrator ended the operation")
	// ErrLost means that another process has taken over the operation.
	ErrLost = errors.New("another process has taken over the operation")
)

// State is the state of an operation.
type State int

const (
	// Waiting means that the operation isn't recorded yet, so the driver must not be called.
	Waiting State = iota
	// Recorded means that the operation is in a Lease, where a later process would find it.
	Recorded
	// Unprotected means that the operation cannot be recorded. The driver may be called.
	Unprotected
	// Recovered means that an earlier process began the operation, and that this process must
	// finish it. Listener.Recovered receives that operation.
	Recovered
	// Lost means that another process has taken over the operation, so this one must not continue.
	Lost
	// Forgotten means that an administrator ended the operation.
	Forgotten
)

// Status is the state of an operation, with its cause.
type Status struct {
	State State
	// Err says why the state is Waiting or Unprotected. It is nil if the API server hasn't
	// responded yet, or if Config.ReadOnly is set.
	Err error
}

// entry is the Store's state for the operation of one claim. Store.mu guards it.
type entry struct {
	recordSummary
	// state is Waiting only until the driver may first be called. Lost and Forgotten are final.
	state State

	// content is what the Lease should contain.
	content content
	// stored is what was last written successfully, at storedAt.
	stored   content
	storedAt time.Time
	// renewAfter is the time from storedAt to the next renewal.
	renewAfter time.Duration
	// confirmedAt is when the Lease was last known to have the operation, from a write or a read.
	confirmedAt time.Time

	// versions are those of the last write, or of the adopted record.
	versions provisioning.Versions
	// keepsVersions means that the PersistentVolume may have come and gone, and that newer versions would
	// hide this from the next process. It lasts until the caller decides on another CreateVolume call.
	keepsVersions bool

	// encoded is the latest version of the operation that fits into a Lease, if any.
	encoded *encoding
	// encodeErr is why the latest version can't be recorded, for example because it is too large.
	encodeErr error

	// since is when this process began or adopted the operation.
	since time.Time
	// slot is the Store's state for the Lease that is assigned to the operation, or nil if none is.
	slot *slot
	// changed wakes the caller that is waiting for the write.
	changed chan struct{}
}

// isInLease reports whether a later process would find the operation.
func (e *entry) isInLease() bool { return e.stored.operation != "" }

// Store records CreateVolume operations in Leases, so that a later process can finish them. An
// operation consists of all calls for one claim, until its PersistentVolume exists. The methods may
// be called concurrently for different claims.
type Store struct {
	cfg *Config
	// unprotected counts the operations that went ahead without a record.
	unprotected *prometheus.CounterVec
	// backgroundQueue holds the slots that need a request which isn't urgent, such as a renewal.
	backgroundQueue workqueue.TypedInterface[*slot]

	// ready is what Ready waits for. markReady closes it.
	ready     chan struct{}
	markReady func()
	// answered wakes Flush after each response.
	answered chan struct{}

	// mu guards all of the following fields. Release it with unlock, which runs the callbacks.
	mu sync.Mutex
	// entries holds the unfinished operations by the UID of their claim.
	entries map[types.UID]*entry
	// slots holds the state of each known Lease. A Lease is reused for one operation after another.
	slots slots
	// discovery is the state of the search for Leases that other processes have written.
	discovery discovery

	// createOutage and writeOutage track the failed requests for new and for existing Leases. They
	// are separate because a quota rejects new Leases while the existing ones can still be used.
	createOutage outage
	writeOutage  outage
	// failureLogged reports whether the log currently says that operations can't be recorded.
	failureLogged bool

	// pace limits the concurrent requests, and tracks whether writes are too slow to wait for.
	pace pace
	// lastPlannedRenewal is the time for which planRenewal has most recently planned a renewal.
	lastPlannedRenewal time.Time

	// released is set by Release.
	released bool
	// shuttingDown means that the process has no more use for free Leases, which hold no operation.
	shuttingDown bool
	// quotaExceededAt is when a quota last rejected a request. Free Leases are then deleted early.
	quotaExceededAt time.Time
	// deleteFailedAt is when the deletion of a free Lease last failed, which postpones the others.
	deleteFailedAt time.Time

	// waitingDeletions holds the claims and volume names that ClearForDeletion has told to wait.
	waitingDeletions map[types.UID]map[string]*waitingDeletion
	// send sends a request in a new goroutine. It is nil unless Run is running.
	send func(request)
	// callbacks run when mu is unlocked. Most of them call the listener.
	callbacks []func()
}

// New returns a Store. It sends no requests before Run.
func New(cfg Config) (*Store, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	ready := make(chan struct{})
	return &Store{
		cfg:              &cfg,
		unprotected:      newUnprotected(),
		backgroundQueue:  workqueue.NewTyped[*slot](),
		ready:            ready,
		markReady:        sync.OnceFunc(func() { close(ready) }),
		answered:         make(chan struct{}, 1),
		entries:          map[types.UID]*entry{},
		slots:            slots{},
		pace:             pace{alwaysLimited: cfg.SharesElectionPriority},
		discovery:        discovery{savedVolumes: map[string]time.Time{}, searchNow: make(chan struct{}, 1)},
		waitingDeletions: map[types.UID]map[string]*waitingDeletion{},
	}, nil
}

// Record writes a new operation to a Lease, before its first CreateVolume call. It returns when the
// Lease is written, or when it gives up waiting. The state Waiting means that ctx has ended. If
// another process has a record for the claim, Record adopts that record and returns Recovered.
// delayed is called with each error that prolongs the wait.
func (s *Store) Record(ctx context.Context, op Operation, delayed func(error)) Status {
	e := s.put(op, beginning)
	return s.await(ctx, e, beginning, delayed)
}

// Rewrite is like Record, but precedes each later CreateVolume call, and each call of a recovered
// operation. If the Lease is up to date, Rewrite writes nothing, but may read it as Confirm does.
func (s *Store) Rewrite(ctx context.Context, op Operation) Status {
	e := s.put(op, continuing)
	return s.await(ctx, e, continuing, func(error) {})
}

// stage says how far the caller has got with an operation.
type stage int

const (
	// beginning means that the caller is about to make the first CreateVolume call of a new operation.
	beginning stage = iota
	// continuing means that the caller has begun or recovered the operation earlier.
	continuing
)

// put stores op in the entry of its claim. An op that is beginning doesn't replace an existing
// operation of the claim.
func (s *Store) put(op Operation, at stage) *entry {
	op.Driver = s.cfg.Driver
	op.Node = s.cfg.Node
	encoded, err := s.lastEncoding(op.Claim.UID).update(op)

	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[op.Claim.UID]; e != nil && at == beginning {
		return e
	}

	e := s.entryOf(&op)
	e.keepsVersions = false
	op.Cleanup = e.content.status.Cleanup
	// If op can't be encoded, the entry stores the error and keeps its previous content.
	if e.encodeErr = err; err == nil {
		e.encoded = encoded
		e.content = content{operation: encoded.text, status: statusOf(&op)}
	}
	return e
}

// entryOf returns the entry for the operation, and adds it if necessary. The caller must hold mu.
func (s *Store) entryOf(op *Operation) *entry {
	e := s.entries[op.Claim.UID]
	if e == nil {
		e = &entry{since: time.Now(), changed: make(chan struct{}, 1)}
		s.entries[op.Claim.UID] = e
	}
	e.recordSummary = summaryOf(op)
	return e
}

// await calls advance until the operation no longer has to wait, or until ctx ends.
func (s *Store) await(ctx context.Context, e *entry, at stage, delayed func(error)) Status {
	for waitStart := time.Now(); ; {
		result, waitUntil := s.advance(e, at, waitStart)
		if result.State != Waiting {
			return result
		}
		if result.Err != nil {
			delayed(result.Err)
		}
		select {
		case <-e.changed:
		case <-time.After(time.Until(waitUntil)):
		case <-ctx.Done():
			return result
		}
	}
}

// advance starts to write the operation, and returns its status. waitStart is when the caller began
// to wait. If the state is Waiting, the caller must call advance again no later than waitUntil.
func (s *Store) advance(e *entry, at stage, waitStart time.Time) (_ Status, waitUntil time.Time) {
	s.mu.Lock()
	defer s.unlock()

	now := time.Now()
	if s.entries[e.claim] != e {
		return Status{State: Lost}, now // The operation has ended in the meantime.
	}
	if e.state == Waiting && e.slot == nil {
		// If another process has a record for this claim, e takes it over and becomes Recovered.
		s.adoptFor(e.claim, leaseAbandoned, leaseHeld)
	}

	switch {
	case e.state == Lost, e.state == Forgotten, e.state == Recovered && at == beginning:
		// The caller must not call the driver. Either the operation is over for this process, or the
		// caller wants to begin a new operation although a recovered one has to be finished.
		return Status{State: e.state}, now
	case e.encodeErr != nil:
		return s.proceed(e, e.encodeErr), now
	case s.cfg.ReadOnly, e.isStored(now) && !e.needsConfirmation(now):
		// Recording is disabled, or the Lease is known to be up to date.
		return s.proceed(e, nil), now
	}

	// If RBAC has been denying access to Leases, wait for a new search to show whether it still does.
	waitUntil = s.discovery.requestSearchIfPaused(now)
	if now.Before(waitUntil) {
		return Status{State: Waiting}, waitUntil
	}

	leaseOutage, err := s.assignSlot(e, now)
	if err != nil {
		return s.proceed(e, err), now
	}
	if now.Sub(waitStart) >= recordWait && !s.pace.recordsAreLate(now) {
		// This caller has waited in vain. Mark the records as late, which reduces the concurrent
		// requests and lets the other callers proceed without waiting as well.
		s.pace.markRecordsLate(now)
		s.wakeCallers()
	}

	// Wait for the write for up to recordWait. An outage shortens the wait, and a refusal ends it.
	waitUntil = leaseOutage.deadline(waitStart, now, recordWait)
	if e.slot != nil && now.Before(waitUntil) {
		s.scheduleUrgently(e.slot) // Even a record that is written late protects the rest of a long call.
	}
	if !now.Before(waitUntil) || s.pace.recordsAreLate(now) {
		// Let the CreateVolume call go ahead without the write. That risks a leak if the process dies
		// during the call, but waiting would stop all provisioning for as long as Leases fail.
		return s.proceed(e, cmp.Or(leaseOutage.cause(now), errNoAnswer)), now
	}
	return Status{State: Waiting, Err: leaseOutage.cause(now)}, waitUntil
}

// assignSlot gives the operation a slot if it can. It returns the outage state of the requests that
// the record now depends on, or errLimit if all Leases are in use. The caller must hold mu.
//
// Another process may have taken the chosen Lease, or its name, in the meantime. The write then
// conflicts, handleRead detaches the slot, and the operation gets another slot.
func (s *Store) assignSlot(e *entry, now time.Time) (*outage, error) {
	switch {
	case !s.discovery.done:
		// The existing Leases haven't been read yet. If an earlier process has left a record for the
		// claim, that record must be adopted, because a new operation could request a second volume.
		return &s.discovery.failure, nil
	case s.writeOutage.isPersistent(now):
		// Updates are refused or keep failing. A new record could be neither renewed nor cleared, so
		// a later process would replay it.
		return &s.writeOutage, nil
	}

	if e.slot == nil {
		// Assign an existing Lease if possible, because that works even if a quota is exhausted.
		// choose offers only Leases whose operations have ended and delay no deletion.
		switch e.slot = s.slots.choose(e.claim, now); {
		case e.slot != nil:
			// An existing Lease is reused.
		case s.createOutage.isPersistent(now):
			// Add no slot, so that more claims don't cause more failing requests. One earlier slot
			// keeps trying, and its success ends the outage (see giveUpCreating).
			return &s.createOutage, nil
		case len(s.slots) >= maxLeases:
			return nil, errLimit
		default:
			e.slot = s.slots.add()
		}
		e.slot.entry = e
	}
	return s.outageOf(e.slot), nil
}

// outageOf returns the outage state that applies to the slot's requests. The caller must hold mu.
func (s *Store) outageOf(slot *slot) *outage {
	switch {
	case apierr.Refused(slot.failure.err): // Admission may refuse individual Leases.
		return &slot.failure
	case slot.lease == nil:
		return &s.createOutage
	}
	return &s.writeOutage
}

// proceed ends the wait for the record, and returns the status with which the driver may be called.
// If the latest content isn't in the Lease, cause says why. The caller must hold mu.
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

// Stopped returns ErrForgotten or ErrLost if this process must not continue the claim's operation,
// and nil otherwise. It sends no request. The renewal of the Lease detects both cases, and
// Listener.Changed is called then.
func (s *Store) Stopped(claim types.UID) error {
	s.mu.Lock()
	defer s.unlock()
	switch e := s.entries[claim]; {
	case e == nil:
		// The claim has no operation to stop.
	case e.state == Lost:
		return ErrLost
	case e.state == Forgotten:
		return ErrForgotten
	}
	return nil
}

// LeaseOf returns the Lease of the claim's operation, or nil. The caller must not modify it.
func (s *Store) LeaseOf(claim types.UID) *coordinationv1.Lease {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil && e.slot != nil {
		return e.slot.lease
	}
	return nil
}

// wakeCallers makes all callers that are waiting for a record check again. The caller must hold mu.
func (s *Store) wakeCallers() {
	for _, e := range s.entries {
		signal(e.changed)
	}
}

// notify arranges for Listener.Changed to be called when mu is unlocked.
func (s *Store) notify(claim types.UID) {
	s.callbacks = append(s.callbacks, func() { s.cfg.Listener.Changed(claim) })
}

// unlock unlocks mu and then runs the callbacks, because the listener may call the Store.
func (s *Store) unlock() {
	callbacks := s.callbacks
	s.callbacks = nil
	s.mu.Unlock()
	for _, call := range callbacks {
		call()
	}
}

// signal wakes the receiver of a buffered channel, without blocking if a signal is already pending.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// EndAt ends the claim's operation, if it has one. The next operation replaces the record in its
// Lease. If none begins within a second, the Lease is cleared.
//
// If holdUntil is in the future, the record stays until then, which delays the deletion of the volume
// (see ClearForDeletion). The record stores that time as Progress.EndsAt. The Lease is still renewed,
// so that an administrator can end the delay earlier.
func (s *Store) EndAt(claim types.UID, holdUntil time.Time) {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil {
		s.end(e, holdUntil)
	}
}

// Withdraw ends an operation for which the driver wasn't called. It doesn't end an operation that
// an earlier process began, because that process may have called the driver.
func (s *Store) Withdraw(claim types.UID) {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil && e.state != Recovered {
		s.end(e, time.Time{})
	}
}

// end removes the operation from the Store and from its slot. If holdUntil is in the future and
// the record may have been written, the record stays until then. The caller must hold mu.
func (s *Store) end(e *entry, holdUntil time.Time) {
	delete(s.entries, e.claim)
	holdUntil = later(holdUntil, e.content.status.Cleanup.keepUntil())
	if slot := e.slot; slot != nil {
		if time.Now().Before(holdUntil) && slot.mayContain(e.claim) {
			e.content.status.EndsAt = holdUntil
			slot.finished = e
		}
		detach(slot)
		s.schedule(slot)
	}

	s.wakeDeletion(e.claim)
	s.adoptFor(e.claim, leaseAbandoned) // Concurrent processes may each have left a record.
}

// detach removes the operation, if any, from the slot. The caller must hold mu.
func detach(slot *slot) {
	if e := slot.entry; e != nil {
		e.slot = nil
		slot.entry = nil
		slot.endedAt = time.Now()
		slot.awaited = false
		signal(e.changed)
	}
}

// VolumeSaved tells the Store that the named volume has a PersistentVolume. Any operation that
// another process has recorded for the volume is therefore complete. The Store clears the record of
// that operation, unless the record still delays the deletion of the volume.
func (s *Store) VolumeSaved(name string) {
	s.mu.Lock()
	defer s.unlock()

	// The next search may find more such records, when the PersistentVolume may already be gone. So
	// remember the name, unless no search is needed or the API server refuses the searches.
	//
	// A leader (Exclusive) has no use for the name. Its first search ignores the saved names, because
	// all records then count as abandoned (see observe). After that search, no other process adds
	// records while this one leads, and the loop below handles the records that are already known.
	if !s.cfg.Exclusive && s.needsSearch() && !apierr.Refused(s.discovery.failure.err) {
		s.discovery.savedVolumes[name] = time.Now()
	}

	for _, slot := range s.slots {
		if other := slot.foreign; other != nil && other.op != nil && other.op.VolumeName == name {
			s.clearForeignRecord(slot)
		}
		if e := slot.entry; e != nil && e.volume == name {
			e.keepsVersions = true // The caller may be slow to end the operation.
		}
	}
}
