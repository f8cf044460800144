package operations

import (
	"cmp"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// maxLeases limits the Leases of a driver, or of one node in node deployment.
	maxLeases = 2000
	// clearAfter is how long an ended operation stays in its Lease. An operation that begins in this time replaces it
	// with one write instead of two.
	clearAfter = time.Second
	// deleteAfter is how long a free Lease is kept for reuse.
	deleteAfter = 10 * time.Minute
)

// verb is a request for a Lease, by its name in RBAC.
type verb string

const (
	noRequest   verb = ""
	getLease    verb = "get"
	createLease verb = "create" // its record cannot name the UID of the Lease yet
	updateLease verb = "update" // records, renews or clears
	deleteLease verb = "delete"
)

// isPaced reports whether the API server may queue such requests with those of leader elections.
func (v verb) isPaced() bool { return v != deleteLease }

// subject identifies what a record is about.
type subject struct {
	claim  types.UID
	volume string
	// retains is set if a replay would save the PersistentVolume with Retain, so that it could not delete data.
	retains bool
}

func subjectOf(op *Operation) subject {
	policy := op.PersistentVolume.ReclaimPolicy
	retains := policy != nil && *policy == corev1.PersistentVolumeReclaimRetain
	return subject{claim: op.Claim.UID, volume: op.VolumeName, retains: retains}
}

// slot is one Lease: what it should contain, and what is known of it. It sends nothing. Store.mu guards it.
//
// Each write carries the resource version that was read last. So a write without a response can simply be repeated: if
// the first one has arrived, the second conflicts, and the Lease is read.
type slot struct {
	number int
	// entry is the operation that the Lease should contain, nil for none.
	entry *entry
	// foreign is set while the Lease is not at the disposal of this process.
	foreign *foreign

	// lease is the Lease as last read or written, nil if it does not exist. It is stale after a conflict.
	lease *coordinationv1.Lease
	stale bool
	// subjects has each record that the Lease may contain.
	subjects []subject

	// endedAt is when the last operation ended.
	endedAt time.Time
	// finished is that operation if its record stays to delay a deletion.
	finished *entry
	// awaited is set if somebody waits for the next write, or for a read that confirms the record.
	awaited bool

	queued     bool // in pace.waiting
	inFlight   bool
	answeredAt time.Time // of the last request
	failure    outage
	timer      *time.Timer
}

// holdUntil returns until when the record of a finished operation stays, zero without one.
func (s *slot) holdUntil() time.Time {
	if s.finished == nil {
		return time.Time{}
	}
	return s.finished.content.status.EndsAt
}

// wanted returns the operation, outstanding or finished, that the Lease should contain now; nil for none.
func (s *slot) wanted(now time.Time) *entry {
	if now.Before(s.holdUntil()) {
		return s.finished
	}
	return s.entry
}

// next returns the next request and when it is due. keepFree is how long a free Lease stays.
func (s *slot) next(keepFree time.Duration, now time.Time) (verb, time.Time) {
	e := s.wanted(now)
	retryAt := s.failure.retryAt
	switch {
	case s.inFlight, s.foreign != nil:
		return noRequest, time.Time{}
	case s.stale:
		return getLease, retryAt
	case s.lease == nil:
		return createLease, retryAt
	case e != nil && e.stored != e.content:
		return updateLease, retryAt
	case e != nil && s.awaited && e.isStored(now) && e.needsConfirmation(now):
		return getLease, retryAt
	case e != nil:
		at := e.storedAt.Add(e.renewAfter)
		if e == s.finished && s.holdUntil().Before(at) {
			at = s.holdUntil()
		}
		return updateLease, later(retryAt, at)
	case s.isFree():
		return deleteLease, s.answeredAt.Add(keepFree)
	case !s.awaited:
		retryAt = later(retryAt, s.endedAt.Add(clearAfter))
	}
	return updateLease, retryAt
}

// isFree reports whether the Lease has neither a record nor a holder. A failed write is repeated even if nobody needs it
// any more, because its success ends the outage.
func (s *slot) isFree() bool {
	return s.entry == nil && len(s.subjects) == 0 && s.failure.err == nil && s.lease != nil && holderOf(s.lease) == ""
}

// isNeedless reports whether the Lease does not exist and nothing needs it any more.
func (s *slot) isNeedless() bool {
	return s.lease == nil && s.entry == nil && len(s.subjects) == 0 && !s.inFlight && s.failure.err == nil
}

// isAvailable reports whether an operation can be written to the Lease now.
func (s *slot) isAvailable(now time.Time) bool {
	return s.wanted(now) == nil && s.foreign == nil && s.lease != nil && !s.inFlight && s.failure.err == nil
}

func (s *slot) mayContain(claim types.UID) bool {
	return slices.ContainsFunc(s.subjects, func(about subject) bool { return about.claim == claim })
}

// slots are the known Leases by their number, including those that other processes hold.
type slots map[int]*slot

// choose returns an available slot for an operation of the claim, nil if there is none. It prefers one with an ended
// record, above all of this claim, because replacing a record saves clearing it.
func (s slots) choose(claim types.UID, now time.Time) *slot {
	var best *slot
	for _, slot := range s {
		switch {
		case !slot.isAvailable(now):
		case slot.mayContain(claim):
			return slot
		case best == nil || cmp.Or(len(best.subjects)-len(slot.subjects), slot.number-best.number) < 0:
			best = slot
		}
	}
	return best
}

// add adds a slot with the lowest unused number.
func (s slots) add() *slot {
	number := 0
	for s[number] != nil {
		number++
	}
	s[number] = &slot{number: number}
	return s[number]
}

// find returns a slot that matches, nil if there is none.
func (s slots) find(match func(*slot) bool) *slot {
	for _, slot := range s {
		if match(slot) {
			return slot
		}
	}
	return nil
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
