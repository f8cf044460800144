package operations

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// A record, which is a Lease with a CreateVolume operation, is renewed to show that its holder is
// alive. A process with many records renews them one after another, and so renews each less often.
// This file calls such renewals slowed.

const (
	// renewEvery is the time between two renewals of a record, unless they are slowed.
	renewEvery = 30 * time.Second
	// renewalGrace is how long a Lease outlasts the time at which its renewal is due.
	renewalGrace = 30 * time.Second
	// leaseDuration is leaseDurationSeconds of a Lease whose renewal isn't slowed.
	leaseDuration = renewEvery + renewalGrace
	// renewalSpacing is the time between the renewals of two records. An outage of the storage system
	// can leave thousands of operations unfinished, and must not overload etcd as well.
	renewalSpacing = 200 * time.Millisecond
)

// planRenewal reserves a time for the next renewal of a record that is written now, and returns the
// delay until then. The Lease's duration includes this delay, so that other processes don't mistake
// the record for an expired one. The caller must hold mu.
func (s *Store) planRenewal(e *entry, now time.Time) time.Duration {
	// The record of a finished operation delays the deletion of its volume. Its renewal is never
	// slowed, so that an administrator can end the delay quickly.
	if isFinished := !e.content.status.EndsAt.IsZero(); isFinished {
		return renewEvery
	}

	// Plan this renewal after the one that was planned last. But operations that have ended leave
	// their reserved times unused, so wait no longer than it takes to renew all remaining records.
	round := time.Duration(min(len(s.entries), len(s.slots), maxLeases)) * renewalSpacing
	untilTurn := s.lastPlannedRenewal.Add(renewalSpacing).Sub(now)
	wait := max(renewEvery, min(untilTurn, round))
	s.lastPlannedRenewal = now.Add(wait)
	return wait
}

// isStored reports whether the Lease has the latest content and hasn't expired. Once it has
// expired, another process may have finished the operation.
func (e *entry) isStored(now time.Time) bool {
	return e.stored == e.content && now.Sub(e.storedAt) < e.renewAfter+renewalGrace
}

// needsConfirmation reports whether the Lease must be read before the operation continues. A
// renewal reveals that an administrator has ended the operation or that another process has taken
// it over, but a slowed renewal can be minutes away.
func (e *entry) needsConfirmation(now time.Time) bool {
	return e.renewAfter > renewEvery && now.Sub(e.confirmedAt) >= renewEvery
}

// Confirm makes the result of Stopped at most 30 seconds old. If the record's renewal is slowed,
// that takes a read of the Lease, for which Confirm waits as long as Rewrite would. If the read
// doesn't succeed within that time, the result can be older.
func (s *Store) Confirm(ctx context.Context, claim types.UID) {
	s.mu.Lock()
	e := s.entries[claim]
	needed := e != nil && e.needsConfirmation(time.Now())
	s.unlock()

	if needed {
		s.await(ctx, e, continuing, func(error) {})
	}
}
