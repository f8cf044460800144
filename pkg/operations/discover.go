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

// discovery is the state of the searches for the Leases of other processes.
type discovery struct {
	done    bool // a search has succeeded
	byName  bool // Leases may not be listed
	failure outage
	// saved has the volumes that VolumeSaved was called for since the last search, with the time.
	saved map[string]time.Time

	// denied.go maintains these. The times are zero for never.
	deniedSince time.Time     // RBAC has refused each search since then
	askedAt     time.Time     // somebody began to wait for the next search
	asked       chan struct{} // ends the pause before that search
}

// foreign is a Lease that another process has written.
type foreign struct {
	state leaseState
	// op is its operation, nil if it has none that can be replayed.
	op *Operation
	// since is when this process first read this version.
	since time.Time
	// reported is the problem that the listener was told of, empty for none.
	reported string
}

// Ready waits until the listener knows the operations of earlier processes, until waiting for them is given up, or until
// ctx ends.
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

// discover searches for Leases at the start, and later while other processes may leave some.
func (s *Store) discover(ctx context.Context) {
	for {
		s.mu.Lock()
		needed := s.needsSearch()
		byName := s.discovery.byName
		s.forgetDeletions()
		s.unlock()
		wait := leaseDuration
		if !needed && (byName || s.cfg.KeepsConnection && !s.cfg.ReadOnly) {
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

// mayList reports whether a list of Leases succeeds. An API server that starts refuses it for a moment.
func (s *Store) mayList(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := s.cfg.Leases.List(ctx, metav1.ListOptions{LabelSelector: s.cfg.names().selector(), Limit: 1})
	return err == nil
}

// needsSearch reports whether other processes may have records. A leader and the instance of a node are alone once the
// Leases of their predecessors are taken over. mu is held.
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
	d := &s.discovery
	wait := leaseDuration
	if err == nil {
		if !d.done {
			s.pace.lateAt = time.Time{} // claims have waited for the search, not for writes
		}
		d.byName = byName
		s.update(logger, leases, start)
		d.done = true
		d.failure = outage{}
	} else {
		logger.V(2).Info("Cannot read the Leases of operations, trying again", "err", err)
		d.failure.fail(withRule(err, "get, list, create, update"), start, time.Now())
		wait = time.Until(d.failure.retryAt)
	}
	paused := d.pauseIfDenied(err, time.Now())
	if paused {
		wait = pausedInterval
	}

	s.logHealth(logger)
	if d.done || d.failure.outlasts(maxWait, time.Now()) {
		s.calls = append(s.calls, s.markReady)
	}
	s.wakeCalls()
	for claim := range s.awaited {
		s.notify(claim)
	}
	return wait
}

// update updates the slots that this process does not use from a search that began at start. mu is held.
//
// A slot with a request that runs, or was answered after start, is skipped: the list may be older than that answer, and
// would bring back a record that is cleared.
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

// observe sets the slot to a Lease that another process has written. mu is held.
func (s *Store) observe(logger klog.Logger, slot *slot, lease *coordinationv1.Lease) {
	now := time.Now()
	f := cmp.Or(slot.foreign, &foreign{})
	if slot.foreign == nil || slot.lease.ResourceVersion != lease.ResourceVersion {
		f.since = now
	}
	slot.lease = lease
	slot.foreign = f
	slot.subjects = nil
	slot.failure = outage{}
	var err error
	switch f.state, f.op, err = s.cfg.classify(lease, now, f.since); f.state {
	case leaseForeign:
	case leaseFree:
		slot.foreign = nil
	case leaseForgotten:
		logger.Info("An administrator ended the operation", "lease", klog.KObj(lease),
			"operation", lease.Annotations[wellknown.AnnOperation])
		slot.foreign = nil
		slot.subjects = []subject{{}}
	case leaseUnreadable:
		if f.reported != err.Error() {
			f.reported = err.Error()
			logger.Error(err, "Cannot replay the operation of an earlier process", "lease", klog.KObj(lease))
			s.calls = append(s.calls, func() { s.cfg.Listener.Reported(lease, err) })
		}
	case leaseHeld, leaseAbandoned:
		// What a predecessor has left goes to the listener also then: it may have to hold back a deletion.
		inherited := f.state == leaseAbandoned && !s.discovery.done
		if f.op != nil && !inherited && !s.discovery.saved[f.op.VolumeName].IsZero() {
			s.reclaim(slot)
		}
	}
}

// reclaim clears the record of another process, unless it still delays a deletion. mu is held.
func (s *Store) reclaim(slot *slot) {
	if time.Now().Before(slot.foreign.op.Progress.EndsAt) {
		return
	}
	slot.subjects = []subject{subjectOf(slot.foreign.op)}
	slot.foreign = nil
	s.schedule(slot)
}

// adoptFor adopts a record of the claim in one of these states, if there is one. mu is held.
func (s *Store) adoptFor(claim types.UID, states ...leaseState) {
	if slot := s.slots.find(func(slot *slot) bool {
		f := slot.foreign
		return f != nil && f.op != nil && f.op.Claim.UID == claim && slices.Contains(states, f.state)
	}); slot != nil {
		s.adopt(slot)
	}
}

// adopt makes the record of another process the operation of its claim. If this process has called the driver for an
// operation of its own, the record waits for the end of that one. mu is held.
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

	s.calls = append(s.calls, func() { s.cfg.Listener.Recovered(op) })
	s.schedule(slot)
}
