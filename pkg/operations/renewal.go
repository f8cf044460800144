package operations

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// This file decides when a record is renewed, and how its holder learns of changes in between.

const (
	// renewEvery is the time between two renewals of a record, unless they are slowed.
	renewEvery = 30 * time.Second
	// renewalGrace is how long a Lease outlasts the time at which its renewal is due.
	renewalGrace = 30 * time.Second
	// leaseDuration is leaseDurationSeconds of a Lease whose renewal isn't slowed.
	leaseDuration = renewEvery + renewalGrace
	// renewalSpacing is the time between the renewals of a process's records. An outage of the storage
	// system can open thousands of operations, and must not overload etcd as well.
	renewalSpacing = 200 * time.Millisecond
)

// takeTurn returns how long after a write at this time the record is renewed. The Lease declares that
// time, so other processes don't take a waiting record for an expired one. mu is held.
func (s *Store) takeTurn(e *entry, now time.Time) time.Duration {
	// A finished record delays a deletion, and an administrator must be able to end that quickly.
	if isFinished := !e.content.status.EndsAt.IsZero(); isFinished {
		return renewEvery
	}

	// Operations that have ended leave their turns unused, so a round is limited by the records that are left.
	round := time.Duration(min(len(s.entries), len(s.slots), maxLeases)) * renewalSpacing
	untilTurn := s.lastTurn.Add(renewalSpacing).Sub(now)
	wait := max(renewEvery, min(untilTurn, round))
	s.lastTurn = now.Add(wait)
	return wait
}

// isStored reports whether the Lease has the latest content, and hasn't expired. After that, another
// process may have finished the operation.
func (e *entry) isStored(now time.Time) bool {
	return e.stored == e.content && now.Sub(e.storedAt) < e.renewAfter+renewalGrace
}

// needsConfirmation reports whether the Lease must be read before the operation continues. A renewal
// notices that an administrator has ended the operation or that another process has taken it over, but
// a slowed one can be minutes away.
func (e *entry) needsConfirmation(now time.Time) bool {
	return e.renewAfter > renewEvery && now.Sub(e.confirmedAt) >= renewEvery
}

// Confirm makes the result of Stopped no older than 30 seconds. If the renewal of the record is slowed,
// it reads the Lease for that, and waits for the response as long as Rewrite would.
func (s *Store) Confirm(ctx context.Context, claim types.UID) {
	s.mu.Lock()
	e := s.entries[claim]
	needed := e != nil && e.needsConfirmation(time.Now())
	s.unlock()

	if needed {
		s.await(ctx, e, false, func(error) {})
	}
}
