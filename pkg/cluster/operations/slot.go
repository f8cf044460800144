package operations

import (
	"cmp"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

const (
	// maxLeases limits the operation Leases of a driver or, with --node-deployment, of one node.
	maxLeases = 2000
	// clearAfter is how long an ended operation stays in its Lease. An operation that begins during
	// this time replaces it with one write instead of two.
	clearAfter = time.Second
	// deleteAfter is how long a free Lease is kept for reuse.
	deleteAfter = 10 * time.Minute
	// contendedChoices is how many numbers a process chooses from after it has lost a Lease. It is
	// below maxMissing, so that a search by name gets across the gaps.
	contendedChoices = 32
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

// isThrottled reports whether a request with this verb counts toward the limit on concurrent
// requests. Those are the requests that the API server may queue together with leader elections.
func (v verb) isThrottled() bool { return v != deleteLease }

// recordSummary identifies the claim and the volume that a record is about.
type recordSummary struct {
	claim  types.UID
	volume string
	// retains reports whether the record has the reclaim policy Retain. If a later process repeats
	// the recorded request, the resulting PersistentVolume then can't cause data to be deleted.
	retains bool
}

func summaryOf(op *Operation) recordSummary {
	policy := op.PersistentVolume.ReclaimPolicy
	retains := policy != nil && *policy == corev1.PersistentVolumeReclaimRetain
	return recordSummary{claim: op.Claim.UID, volume: op.VolumeName, retains: retains}
}

// slot is the Store's state for one Lease: what the Lease should contain, and what is known about
// it. A Lease holds the record of one CreateVolume operation at a time, and is then reused. A slot
// sends no requests itself, and Store.mu guards it.
//
// Each write carries the last known resource version, so a write that got no response can simply be
// repeated. If the first attempt succeeded, the second conflicts, and the Lease is read again.
type slot struct {
	// number is the suffix of the Lease's name.
	number int
	// entry is the operation that the Lease should contain, if any.
	entry *entry
	// foreign is set while another process's content keeps this process from using the Lease.
	foreign *foreign
	// lost reports that another process has once taken the Lease when this process wanted to use it.
	lost bool

	// lease is the Lease as it was last read or written, or nil if it doesn't exist.
	lease *coordinationv1.Lease
	// stale reports that the Lease must be read again, usually because a write has conflicted.
	stale bool
	// possibleRecords has each record that the Lease may contain. There can be several, because a
	// write may have taken effect without a response.
	possibleRecords []recordSummary

	// endedAt is when the last operation ended.
	endedAt time.Time
	// finished is the last operation, if its record stays to delay the deletion of its volume.
	finished *entry
	// awaited reports whether a caller of the Store is waiting for the slot's next request.
	awaited bool

	// queued reports whether the slot is in pace.queue, because too many requests are running.
	queued   bool
	inFlight bool
	// answeredAt is when the last request ended.
	answeredAt time.Time
	// failure tracks the failed requests for this Lease, and their backoff.
	failure outage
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

// wantedEntry returns the operation, finished or not, that the Lease should contain now, if any.
func (s *slot) wantedEntry(now time.Time) *entry {
	if now.Before(s.holdUntil()) {
		return s.finished
	}
	return s.entry
}

// nextRequest returns the next request that the Lease needs, and when to send it. keepFree is how
// long a free Lease is kept before it is deleted.
func (s *slot) nextRequest(keepFree time.Duration, now time.Time) (verb, time.Time) {
	e := s.wantedEntry(now)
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
		// The record is up to date, but a caller must know that the Lease still contains it.
		return getLease, retryAt
	case e != nil:
		// Renew the record. If the record of a finished operation ends sooner, clear it at that time.
		at := e.storedAt.Add(e.renewAfter)
		if e == s.finished && s.holdUntil().Before(at) {
			at = s.holdUntil()
		}
		return updateLease, later(retryAt, at)
	case s.isFree():
		return deleteLease, s.answeredAt.Add(keepFree)
	case !s.awaited:
		// Clearing the Lease isn't urgent, so give a new operation time to overwrite the record.
		retryAt = later(retryAt, s.endedAt.Add(clearAfter))
	}
	return updateLease, retryAt // This update clears the Lease.
}

// isFree reports whether the Lease has neither a record nor a holder, and no write has to be retried.
// A failed write is retried even if nobody needs it anymore, because its success ends the outage.
func (s *slot) isFree() bool {
	return s.entry == nil && len(s.possibleRecords) == 0 && s.failure.err == nil &&
		s.lease != nil && holderOf(s.lease) == ""
}

// canBeDropped reports whether the Lease doesn't exist, and the slot has nothing left to do.
func (s *slot) canBeDropped() bool {
	return s.lease == nil && s.entry == nil && len(s.possibleRecords) == 0 && !s.inFlight && s.failure.err == nil
}

// isAvailable reports whether a new operation can be written to the Lease now. Unlike a free Lease,
// an available Lease may still contain the record of an ended operation.
func (s *slot) isAvailable(now time.Time) bool {
	return s.wantedEntry(now) == nil && s.foreign == nil && s.lease != nil && !s.inFlight && s.failure.err == nil
}

func (s *slot) mayContain(claim types.UID) bool {
	return slices.ContainsFunc(s.possibleRecords, func(record recordSummary) bool { return record.claim == claim })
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
			// The Lease is in use or doesn't exist, or its last request is running or has failed.
		case slot.mayContain(claim):
			return slot
		case best == nil ||
			cmp.Or(len(best.possibleRecords)-len(slot.possibleRecords), slot.number-best.number) < 0:
			// Prefer the slot with more possible records, and then the one with the lower number.
			best = slot
		}
	}
	if best == nil || len(best.possibleRecords) > 0 || !s.areContended() {
		return best
	}

	var numbers []int
	for number, slot := range s {
		if slot.isAvailable(now) {
			numbers = append(numbers, number)
		}
	}
	slices.Sort(numbers)
	return s[numbers[loop.RandomIndex(min(len(numbers), contendedChoices))]]
}

// areContended reports whether this process has lost a Lease to another one. Several sidecars without
// leader election would all want the lowest number again and again, so they then choose at random.
func (s slots) areContended() bool {
	return s.find(func(slot *slot) bool { return slot.lost }) != nil
}

// add adds a slot with the lowest unused number or, if the Leases are contended, with one of the lowest.
func (s slots) add() *slot {
	skip := 0
	if s.areContended() {
		skip = loop.RandomIndex(contendedChoices)
	}

	number := 0
	for ; s[number] != nil || skip > 0; number++ {
		if s[number] == nil {
			skip--
		}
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
