package operations

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// discovery is the state of the searches for Leases in which other processes have recorded
// CreateVolume operations. If such a process has ended, this one adopts and finishes its operations.
type discovery struct {
	// done reports whether a search has succeeded.
	done bool
	// byName reports that listing Leases is forbidden, so that they are read by name.
	byName  bool
	failure outage
	// saved holds the names that were passed to VolumeSaved since the last search, and when.
	saved map[string]time.Time

	// deniedSince is the time since which RBAC has denied every search, or zero. denied.go
	// maintains it and the following fields.
	deniedSince time.Time
	// askedAt is when a caller began to wait for the next search, or zero if none is waiting.
	askedAt time.Time
	// asked ends the pause before the next search.
	asked chan struct{}
}

// foreign is a Lease that another process has written.
type foreign struct {
	state leaseState
	// op is the operation in the Lease, or nil if there is none that can be replayed.
	op *Operation
	// since is when this process first read the current version of the Lease.
	since time.Time
	// reported is the error that was last passed to Listener.Reported, if any.
	reported string
}

// Ready waits until the listener has received the operations of earlier processes, until the Store
// gives up searching for them, or until ctx ends.
func (s *Store) Ready(ctx context.Context) {
	select {
	case <-s.ready:
	case <-ctx.Done():
	}
}

// IsReady reports whether Ready would return at once.
func (s *Store) IsReady() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

// discover searches for Leases at the start, and then periodically for as long as other processes
// may leave operations behind.
func (s *Store) discover(ctx context.Context) {
	for {
		s.mu.Lock()
		needed := s.needsSearch()
		byName := s.discovery.byName
		s.forgetDeletions()
		s.unlock()

		wait := leaseDuration
		if !needed && (byName || s.cfg.KeepsConnection && !s.cfg.ReadOnly) {
			// The list keeps an otherwise idle connection open. It also shows when listing has
			// become possible, in which case a new search resets byName.
			needed = s.mayList(ctx) && byName
		}
		if needed {
			wait = s.search(ctx)
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-s.discovery.asked:
		}
	}
}

// mayList reports whether Leases can be listed now. A refusal may be temporary, because an API
// server that is starting refuses requests for a moment.
func (s *Store) mayList(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := s.cfg.Leases.List(ctx, metav1.ListOptions{LabelSelector: s.cfg.names().selector(), Limit: 1})
	return err == nil
}

// needsSearch reports whether other processes may have records. A leader, or the sidecar of a node,
// works alone once it has taken over the Leases of its predecessors. The caller must hold mu.
func (s *Store) needsSearch() bool {
	alone := s.cfg.Exclusive || s.cfg.Node != ""
	return !alone || !s.discovery.done || s.slots.find(func(slot *slot) bool { return slot.foreign != nil }) != nil
}

// search reads the Leases and returns the delay until the next search.
func (s *Store) search(ctx context.Context) time.Duration {
	logger := klog.FromContext(ctx)
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	leases, byName, err := findLeases(ctx, s.cfg.Leases, s.cfg.names())

	s.mu.Lock()
	defer s.unlock()
	state := &s.discovery
	wait := leaseDuration
	if err == nil {
		if !state.done {
			// Any claims that waited in vain were waiting for the search, not for slow writes.
			s.pace.lateAt = time.Time{}
		}
		state.byName = byName
		s.update(logger, leases, start)
		state.done = true
		state.failure = outage{}
	} else {
		logger.V(2).Info("Cannot read the Leases of operations, trying again", "err", err)
		state.failure.fail(withRule(err, "get, list, create, update"), start, time.Now())
		wait = time.Until(state.failure.retryAt)
	}

	paused := state.pauseIfDenied(err, time.Now())
	if paused {
		wait = pausedInterval
	}

	s.logHealth(logger)
	if state.done || state.failure.outlasts(maxWait, time.Now()) {
		s.callbacks = append(s.callbacks, s.markReady)
	}
	s.wakeCalls()
	for claim := range s.waitingDeletions {
		s.notify(claim)
	}
	return wait
}

// update applies the result of a search that began at start to the slots (the Store's view of each
// Lease) that this process isn't using. The caller must hold mu.
//
// It skips a slot whose request is in flight or was answered after start. The list may be older
// than that response, and would bring back a record that has been cleared.
func (s *Store) update(logger klog.Logger, leases map[int]*coordinationv1.Lease, start time.Time) {
	maps.DeleteFunc(s.slots, func(number int, slot *slot) bool { return slot.foreign != nil && leases[number] == nil })

	for number, lease := range leases {
		known := s.slots[number]
		switch {
		case known == nil:
			known = &slot{number: number, answeredAt: start}
			s.slots[number] = known
		case known.inFlight, known.answeredAt.After(start), known.foreign == nil && !known.isFree():
			continue
		}

		s.observe(logger, known, lease)
		if f := known.foreign; f != nil && f.state == leaseAbandoned {
			s.adopt(known)
		}
		s.schedule(known)
	}

	maps.DeleteFunc(s.discovery.saved, func(_ string, at time.Time) bool { return at.Before(start) })
}

// observe updates the slot from a Lease that another process has written. The caller must hold mu.
func (s *Store) observe(logger klog.Logger, slot *slot, lease *coordinationv1.Lease) {
	now := time.Now()
	other := cmp.Or(slot.foreign, &foreign{})
	if slot.foreign == nil || slot.lease.ResourceVersion != lease.ResourceVersion {
		other.since = now
	}
	slot.lease = lease
	slot.foreign = other
	slot.subjects = nil
	slot.failure = outage{}

	var err error
	switch other.state, other.op, err = s.cfg.classify(lease, now, other.since); other.state {
	case leaseForeign:
		// The slot stays foreign, so this process leaves the Lease alone.
	case leaseFree:
		slot.foreign = nil
	case leaseForgotten:
		logger.Info("An administrator ended the operation", "lease", klog.KObj(lease),
			"operation", lease.Annotations[wellknown.AnnOperation])
		slot.foreign = nil
		slot.subjects = []subject{{}} // The empty subject causes the Lease to be cleared.
	case leaseUnreadable:
		if other.reported != err.Error() {
			other.reported = err.Error()
			logger.Error(err, "Cannot replay the operation of an earlier process", "lease", klog.KObj(lease))
			s.callbacks = append(s.callbacks, func() { s.cfg.Listener.Reported(lease, err) })
		}
	case leaseHeld, leaseAbandoned:
		// The record of a volume that has a PersistentVolume can be cleared. But a predecessor's
		// record goes to the listener even then, because it may have to delay a deletion.
		inherited := other.state == leaseAbandoned && !s.discovery.done
		if other.op != nil && !inherited && !s.discovery.saved[other.op.VolumeName].IsZero() {
			s.reclaim(slot)
		}
	}
}

// reclaim clears the record of another process, unless the record still delays a deletion. The
// caller must hold mu.
func (s *Store) reclaim(slot *slot) {
	if time.Now().Before(slot.foreign.op.Progress.EndsAt) {
		return
	}
	slot.subjects = []subject{subjectOf(slot.foreign.op)}
	slot.foreign = nil
	s.schedule(slot)
}

// adoptFor adopts a record of the claim whose Lease is in one of the given states, if there is one.
// The caller must hold mu.
func (s *Store) adoptFor(claim types.UID, states ...leaseState) {
	if slot := s.slots.find(func(slot *slot) bool {
		f := slot.foreign
		return f != nil && f.op != nil && f.op.Claim.UID == claim && slices.Contains(states, f.state)
	}); slot != nil {
		s.adopt(slot)
	}
}

// adopt makes the record of another process the current operation of its claim. If this process is
// already working on an operation for the claim, the record waits until that operation ends. The
// caller must hold mu.
func (s *Store) adopt(slot *slot) {
	op := s.cfg.takeOver(*slot.foreign.op, slot.lease, time.Now())
	if e := s.entries[op.Claim.UID]; e != nil && (e.state != Waiting || e.slot != nil) {
		return
	}

	e := s.entryOf(&op)
	text := withPlaceholder(slot.lease)
	e.state = Recovered
	e.slot = slot
	e.content = content{operation: text, status: statusOf(&op)}
	e.stored = content{operation: text}

	slot.entry = e
	slot.foreign = nil
	slot.subjects = []subject{e.subject}

	s.callbacks = append(s.callbacks, func() { s.cfg.Listener.Recovered(op) })
	s.schedule(slot)
}
