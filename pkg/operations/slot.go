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
	// maxLeases limits the operation Leases of a driver or, with --node-deployment, of one node.
	maxLeases = 2000
	// clearAfter is how long an ended operation stays in its Lease. An operation that begins during
	// this time replaces it with one write instead of two.
	clearAfter = time.Second
	// deleteAfter is how long a free Lease is kept for reuse.
	deleteAfter = 10 * time.Minute
)

// verb is a kind of request for a Lease, spelled as in RBAC.
type verb string

const (
	noRequest verb = ""
	getLease  verb = "get"
	// createLease writes the first record of a Lease, which can't name the Lease's UID yet.
	createLease verb = "create"
	// updateLease writes, renews or clears a record.
	updateLease verb = "update"
	deleteLease verb = "delete"
)

// isPaced reports whether such requests count toward the limit on concurrent requests, because the
// API server may queue them together with those of leader elections.
func (v verb) isPaced() bool { return v != deleteLease }

// subject identifies the claim and the volume that a record is about.
type subject struct {
	claim  types.UID
	volume string
	// retains reports whether a replay of the record would save the PersistentVolume with the
	// reclaim policy Retain, so that it couldn't delete data.
	retains bool
}

func subjectOf(op *Operation) subject {
	policy := op.PersistentVolume.ReclaimPolicy
	retains := policy != nil && *policy == corev1.PersistentVolumeReclaimRetain
	return subject{claim: op.Claim.UID, volume: op.VolumeName, retains: retains}
}

// slot is the Store's state for one Lease: what the Lease should contain, and what is known about
// it. A Lease holds the record of one CreateVolume operation at a time, and is then reused. A slot
// sends no requests itself, and Store.mu guards it.
//
// Each write carries the resource version that was read last, so a write without a response can
// simply be repeated. If the first attempt succeeded, the second conflicts, and the Lease is read.
type slot struct {
	// number is the suffix of the Lease's name.
	number int
	// entry is the operation that the Lease should contain, if any.
	entry *entry
	// foreign is set while another process's content keeps this process from using the Lease.
	foreign *foreign

	// lease is the Lease as it was last read or written, or nil if it doesn't exist.
	lease *coordinationv1.Lease
	// stale reports that the Lease must be read again, usually because a write has conflicted.
	stale bool
	// subjects identifies each record that the Lease may contain. There can be several, because a
	// write may have taken effect without a response.
	subjects []subject

	// endedAt is when the last operation ended.
	endedAt time.Time
	// finished is the last operation, if its record stays to delay the deletion of its volume.
	finished *entry
	// awaited reports whether a caller is waiting for the next write, or for a confirming read.
	awaited bool

	// queued reports whether the slot is in pace.waiting.
	queued   bool
	inFlight bool
	// answeredAt is when the last request ended.
	answeredAt time.Time
	failure    outage
	// timer schedules the slot again when its next request is due.
	timer *time.Timer
}

// holdUntil returns until when the record of a finished operation stays, or zero if there is none.
func (s *slot) holdUntil() time.Time {
	if s.finished == nil {
		return time.Time{}
	}
	return s.finished.content.status.EndsAt
}

// wanted returns the operation, finished or not, that the Lease should contain now, if any.
func (s *slot) wanted(now time.Time) *entry {
	if now.Before(s.holdUntil()) {
		return s.finished
	}
	return s.entry
}

// next returns the next request and when it is due. keepFree is how long a free Lease is kept.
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
		// Renew the record, or clear it if it is finished and its time is up before then.
		at := e.storedAt.Add(e.renewAfter)
		if e == s.finished && s.holdUntil().Before(at) {
			at = s.holdUntil()
		}
		return updateLease, later(retryAt, at)
	case s.isFree():
		return deleteLease, s.answeredAt.Add(keepFree)
	case !s.awaited:
		// The Lease has to be cleared, but a new operation may overwrite it first.
		retryAt = later(retryAt, s.endedAt.Add(clearAfter))
	}
	return updateLease, retryAt
}

// isFree reports whether the Lease has neither a record nor a holder, and no write has to be retried.
// A failed write is retried even if nobody needs it anymore, because its success ends the outage.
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

// choose returns an available slot for an operation of the claim, or nil if there is none. It
// prefers a slot that still has an ended record, especially of the same claim, because replacing a
// record saves the write that would clear it.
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

// find returns any slot that matches, or nil if there is none.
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
