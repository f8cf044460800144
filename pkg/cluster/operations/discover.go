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

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// discovery is the state of the searches for Leases in which other processes have recorded
// CreateVolume operations. If such a process has ended, this one adopts and finishes its operations.
type discovery struct {
	// done reports whether a search has succeeded.
	done bool
	// byName reports that listing Leases is forbidden, so that they are read by name.
	byName  bool
	failure outage
	// savedVolumes holds the names that were passed to VolumeSaved since the last search, and when.
	savedVolumes map[string]time.Time

	// deniedSince is the time since which RBAC has denied every search, or zero. denied.go
	// maintains it and the following fields.
	deniedSince time.Time
	// searchRequestedAt is when a caller asked for the next search, or zero if none has.
	searchRequestedAt time.Time
	// searchNow ends the pause before the next search.
	searchNow chan struct{}
}

// foreign describes a Lease that another process has written. It is part of the Lease's slot, which
// is the Store's state for one Lease.
type foreign struct {
	state leaseState
	// op is the operation in the Lease, or nil if there is none that can be replayed (sent again).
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
			// No search is needed, but a small LIST request still has two uses. It keeps an idle
			// connection open, and it shows whether listing is still forbidden. If listing has become
			// possible, a new search resets byName.
			needed = s.tryList(ctx) && byName
		}
		if needed {
			wait = s.search(ctx)
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-s.discovery.searchNow:
		}
	}
}

// tryList sends a LIST request for Leases, and reports whether it succeeded. An earlier refusal may
// have been temporary, because an API server that is starting refuses requests for a moment.
func (s *Store) tryList(ctx context.Context) bool {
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
		s.applySearch(logger, leases, start)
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

	s.logRecordingState(logger)
	if state.done || state.failure.outlasts(maxWait, time.Now()) {
		// Ready returns after the first success, or when the searches are refused or keep failing.
		s.callbacks = append(s.callbacks, s.markReady)
	}
	s.wakeCallers()
	for claim := range s.waitingDeletions {
		s.notify(claim)
	}
	return wait
}

// applySearch updates the slots from the Leases that a search has found. start is when the search
// began. The caller must hold mu.
func (s *Store) applySearch(logger klog.Logger, leases map[int]*coordinationv1.Lease, start time.Time) {
	// Forget the Leases of other processes that no longer exist.
	maps.DeleteFunc(s.slots, func(number int, slot *slot) bool { return slot.foreign != nil && leases[number] == nil })

	for number, lease := range leases {
		known := s.slots[number]
		switch {
		case known == nil:
			known = &slot{number: number, answeredAt: start}
			s.slots[number] = known
		case known.inFlight, known.answeredAt.After(start), known.foreign == nil && !known.isFree():
			// A request for the Lease was in flight during the search, or this process uses the Lease.
			// The search result may be out of date, and could bring back a record that was cleared.
			continue
		}

		s.observe(logger, known, lease)
		if other := known.foreign; other != nil && other.state == leaseAbandoned {
			s.adopt(known)
		}
		s.schedule(known)
	}

	// A name that was saved during this search is kept for the next search.
	maps.DeleteFunc(s.discovery.savedVolumes, func(_ string, at time.Time) bool { return at.Before(start) })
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
	slot.possibleRecords = nil
	slot.failure = outage{}

	// Store the Lease's state and operation in other, and act on that state.
	var err error
	switch other.state, other.op, err = s.cfg.classify(lease, now, other.since); other.state {
	case leaseUnrelated:
		// The slot stays foreign, so this process leaves the Lease alone.
	case leaseFree:
		slot.foreign = nil
	case leaseForgotten:
		logger.Info("An administrator ended the operation", "lease", klog.KObj(lease),
			"operation", lease.Annotations[wellknown.AnnOperation])
		slot.foreign = nil
		slot.possibleRecords = []recordSummary{{}} // The empty summary causes the Lease to be cleared.
	case leaseUnreadable:
		if other.reported != err.Error() {
			other.reported = err.Error()
			logger.Error(err, "Cannot replay the operation of an earlier process", "lease", klog.KObj(lease))
			s.callbacks = append(s.callbacks, func() { s.cfg.Listener.Reported(lease, err) })
		}
	case leaseHeld, leaseAbandoned:
		if op := other.op; op != nil && op.Cleanup.Handle != "" {
			s.callbacks = append(s.callbacks, func() { s.cfg.Listener.CleanupFound(*op) })
		}
		// If the volume has a PersistentVolume, its record can be cleared. The exception is an
		// abandoned record that the first search finds. That record is passed to the listener,
		// because it may have to delay the deletion of the volume.
		inherited := other.state == leaseAbandoned && !s.discovery.done
		if other.op != nil && !inherited && !s.discovery.savedVolumes[other.op.VolumeName].IsZero() {
			s.clearForeignRecord(slot)
		}
	}
}

// clearForeignRecord starts to clear the record of another process, unless the record still delays
// a deletion, or has a cleanup that may be running. The caller must hold mu.
func (s *Store) clearForeignRecord(slot *slot) {
	if op := slot.foreign.op; time.Now().Before(later(op.Progress.EndsAt, op.Cleanup.keepUntil())) {
		return
	}
	slot.possibleRecords = []recordSummary{summaryOf(slot.foreign.op)}
	slot.foreign = nil
	s.schedule(slot)
}

// adoptFor adopts a record of the claim whose Lease is in one of the given states, if there is one.
// The caller must hold mu.
func (s *Store) adoptFor(claim types.UID, states ...leaseState) {
	if slot := s.slots.find(func(slot *slot) bool {
		other := slot.foreign
		return other != nil && other.op != nil && other.op.Claim.UID == claim && slices.Contains(states, other.state)
	}); slot != nil {
		s.adopt(slot)
	}
}

// adopt makes the record of another process the current operation of its claim. If this process is
// already working on an operation for the claim, the record waits until that operation ends. The
// caller must hold mu.
func (s *Store) adopt(slot *slot) {
	op := s.cfg.withTakeover(*slot.foreign.op, slot.lease, time.Now())
	if e := s.entries[op.Claim.UID]; e != nil && (e.state != Waiting || e.slot != nil) {
		return
	}

	e := s.entryOf(&op)
	text := withPlaceholder(slot.lease)
	e.state = Recovered
	e.slot = slot
	e.content = content{operation: text, status: statusOf(&op)}
	// stored lacks the status, so the Lease is written again, which makes this process its holder.
	e.stored = content{operation: text}
	e.versions = op.Takeover.Versions
	e.keepsVersions = true

	slot.entry = e
	slot.foreign = nil
	slot.possibleRecords = []recordSummary{e.recordSummary}

	s.callbacks = append(s.callbacks, func() { s.cfg.Listener.Recovered(op) })
	s.schedule(slot)
}
