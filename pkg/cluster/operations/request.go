package operations

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// requestTimeout is the timeout of one request.
const requestTimeout = 10 * time.Second

// request is an API request for a Lease that records CreateVolume operations. It is sent without
// Store.mu, so it has a copy of what it needs from the slot (the Store's state for that Lease).
type request struct {
	verb  verb
	slot  *slot
	lease *coordinationv1.Lease

	// entry is the operation that the request writes, or nil if it writes none.
	entry *entry
	// recordSummary and content are copied from entry when the request starts.
	recordSummary recordSummary
	content       content
	// written is content with the versions of the caches, as the Lease gets it.
	written content
	// renewAfter is the time from this write to the next renewal.
	renewAfter time.Duration

	// confirms is the operation that a read is meant to find in the Lease (see Store.Confirm). It is
	// nil for all other requests, including a read after a conflict.
	confirms *entry
	// recordsBeforeRequest is the slot's possibleRecords from before this request.
	recordsBeforeRequest []recordSummary
	// acquired becomes the acquireTime of the Lease.
	acquired time.Time
	sentAt   time.Time
}

// startRequest sends a request for the slot, or queues the slot if too many requests are running.
// The caller must hold mu.
func (s *Store) startRequest(slot *slot, v verb) {
	now := time.Now()
	if v.isThrottled() {
		if !s.pace.hasRoom(now) {
			s.pace.push(slot)
			return
		}
		s.pace.noteStart(now)
	}

	req := request{
		verb:                 v,
		slot:                 slot,
		lease:                slot.lease,
		recordsBeforeRequest: slot.possibleRecords,
		acquired:             now,
		sentAt:               now,
	}
	req.renewAfter = renewEvery
	if v == getLease && !slot.stale {
		req.confirms = slot.entry
	}
	if e := slot.wantedEntry(now); e != nil && (v == createLease || v == updateLease) {
		req.entry = e
		req.renewAfter = s.planRenewal(e, now)
		req.recordSummary = e.recordSummary
		req.content = e.content
		req.written = s.withVersions(e)
		req.acquired = e.since
		// From now on the Lease may contain this record, even if no response arrives.
		if !slices.Contains(slot.possibleRecords, e.recordSummary) {
			slot.possibleRecords = append(slot.possibleRecords, e.recordSummary)
		}
	}

	slot.inFlight = true
	s.send(req)
}

// callAPI sends the request and returns the resulting Lease, which is nil after a deletion.
func (s *Store) callAPI(ctx context.Context, req request) (*coordinationv1.Lease, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	name := s.cfg.names().leaseName(req.slot.number)
	switch req.verb {
	case getLease:
		return s.cfg.Leases.Get(ctx, name, metav1.GetOptions{})
	case deleteLease:
		unchanged := &metav1.Preconditions{UID: &req.lease.UID, ResourceVersion: &req.lease.ResourceVersion}
		return nil, s.cfg.Leases.Delete(ctx, name, metav1.DeleteOptions{Preconditions: unchanged})
	case createLease, updateLease, noRequest:
		// Writes are handled below. noRequest is never sent, and only completes the list.
	}

	lease := cmp.Or(req.lease.DeepCopy(), &coordinationv1.Lease{Name: name})
	if err := s.cfg.fill(lease, req.written, req.acquired, req.sentAt); err != nil {
		return nil, err
	}
	lease.Spec.LeaseDurationSeconds = new(int32(math.Ceil((req.renewAfter + renewalGrace).Seconds())))

	if req.verb == createLease {
		return s.cfg.Leases.Create(ctx, lease, metav1.CreateOptions{})
	}
	// One empty entry clears the managed fields, which the API server would compute for each write:
	// https://kubernetes.io/docs/reference/using-api/server-side-apply/#clearing-managedfields
	lease.ManagedFields = []metav1.ManagedFieldsEntry{{}}
	return s.cfg.Leases.Update(ctx, lease, metav1.UpdateOptions{})
}

// handleResponse updates the slot from the result of its request, wakes the callers that are
// waiting for that result, and schedules the next request.
func (s *Store) handleResponse(logger klog.Logger, req request, lease *coordinationv1.Lease, err error) {
	s.mu.Lock()
	defer s.unlock()

	slot := req.slot
	slot.inFlight = false
	slot.answeredAt = time.Now()
	if req.verb.isThrottled() {
		s.pace.noteAnswer(req.sentAt, slot.answeredAt, err)
	}
	for _, record := range slot.possibleRecords {
		s.wakeDeletion(record.claim)
	}

	// The order matters: the cases for a success assume that it is not that of a deletion.
	switch {
	case req.verb == deleteLease && err == nil, // This request has deleted the Lease.
		req.verb != createLease && apierrors.IsNotFound(err): // It is gone, or was never created.
		s.handleGone(slot)
	case req.confirms != nil:
		s.handleConfirmation(logger, req, lease, err)
	case err == nil && req.verb == getLease:
		s.handleRead(logger, slot, lease)
	case err == nil:
		s.handleWritten(req, lease)
	case req.verb == deleteLease && !apierrors.IsConflict(err):
		logger.V(2).Info("Cannot delete a free Lease, keeping it", "lease", klog.KObj(req.lease), "err", err)
		s.deleteFailedAt = slot.answeredAt
	default:
		s.handleFailure(req, withRule(err, string(req.verb)))
	}

	if slot.entry != nil {
		signal(slot.entry.changed)
	}
	signal(s.answered)
	s.logRecordingState(logger)
	s.startQueued()
	s.schedule(slot)
}

// handleWritten handles a successful create or update. Like the other handlers below, it is called
// with mu held.
func (s *Store) handleWritten(req request, lease *coordinationv1.Lease) {
	slot := req.slot
	slot.lease = lease
	slot.failure = outage{}
	s.pace.noteWrite(slot, req.sentAt, slot.answeredAt)
	if req.verb == createLease {
		s.createOutage = outage{}
	} else {
		s.writeOutage = outage{}
	}

	slot.possibleRecords = nil
	slot.awaited = false
	if slot.finished != req.entry && !time.Now().Before(slot.holdUntil()) {
		// The record of a finished operation stays until holdUntil, to delay the deletion of its
		// volume. That time has passed, and this write has removed the record.
		slot.finished = nil
	}
	if req.entry == nil {
		return // The write has cleared the Lease.
	}

	slot.possibleRecords = []recordSummary{req.recordSummary}
	// The first record in a new Lease lacks the Lease's UID. If our clock differs from the API
	// server's, a later process would mistake that record for a copy from a backup. In that case,
	// the record counts as stored only after the next write has added the UID.
	if req.verb != createLease || isAsCreated(lease) {
		req.entry.stored = req.content
		req.entry.storedAt = req.sentAt
		req.entry.renewAfter = req.renewAfter
		req.entry.confirmedAt = req.sentAt
	}
}

// handleConfirmation handles a read that checks whether the Lease still has its operation. A renewal
// normally checks that, but a process with many records renews each of them rarely.
func (s *Store) handleConfirmation(logger klog.Logger, req request, lease *coordinationv1.Lease, err error) {
	e := req.confirms
	if err != nil {
		// Resetting storedAt forces a renewal. A renewal reveals the same changes as the read, and
		// only a failed write shows that operations can't be recorded.
		e.storedAt = time.Time{}
		return
	}

	e.confirmedAt = req.sentAt
	if req.slot.entry == e && e.stored == e.content {
		req.slot.awaited = false // No write is pending, so the caller was waiting only for this read.
	}
	s.handleRead(logger, req.slot, lease)
}

// handleFailure handles a failed request. It sets the backoff of the slot and of the shared outage,
// and updates which records the Lease may contain. If new Leases keep failing, it frees the operation
// to look for an existing Lease.
func (s *Store) handleFailure(req request, err error) {
	slot := req.slot
	now := time.Now()
	conflict := apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err)
	slot.stale = slot.stale || conflict
	slot.failure.fail(err, req.sentAt, now)
	if conflict && slot.failure.failures == 1 {
		// A first conflict usually means that somebody else wrote the Lease, so read it at once.
		slot.failure.retryAt = now
		return
	}

	// A caller that is still waiting sets awaited again.
	slot.awaited = false
	sharedOutage := &s.writeOutage
	if slot.lease == nil { // The Lease isn't known to exist, so this counts as a failed create.
		sharedOutage = &s.createOutage
	}
	sharedOutage.fail(err, req.sentAt, now)
	slot.failure.retryAt = later(slot.failure.retryAt, sharedOutage.retryAt)

	if apierr.Refused(err) {
		// A refusal proves that this request wrote nothing. After a timeout or a 5xx response,
		// the record stays in possibleRecords, so that ClearForRetention and ClearForDeletion wait for it.
		slot.possibleRecords = req.recordsBeforeRequest
		// An earlier create may have succeeded without a response. Admission can refuse this create
		// before the API server would report AlreadyExists, so the Lease has to be read.
		slot.stale = slot.stale || slot.lease == nil && len(slot.possibleRecords) > 0
	}
	if slot.lease == nil && sharedOutage.isPersistent(now) {
		s.giveUpCreating(slot)
	}
	if apierr.OverQuota(err) {
		s.quotaExceededAt = now
		s.scheduleAll() // Free Leases are now deleted early.
	}
}

// giveUpCreating detaches the operation from a slot whose Lease can't be created, so that the
// operation can look for a free Lease. The slot is dropped, with two exceptions. One slot must keep
// trying, to notice the end of the outage. And a slot stays if its record may have been written.
func (s *Store) giveUpCreating(failed *slot) {
	detach(failed)

	// A slot with neither a Lease nor an operation still tries to create its Lease.
	keepsTrying := func(other *slot) bool { return other != failed && other.lease == nil && other.entry == nil }
	if len(failed.possibleRecords) == 0 && s.slots.find(keepsTrying) != nil {
		delete(s.slots, failed.number)
	}
}

// handleGone handles a Lease that no longer exists. Deleting a Lease is one way for an
// administrator to end its operation.
func (s *Store) handleGone(slot *slot) {
	s.stopOperation(slot, Forgotten)
	slot.lease = nil
	slot.stale = false
	slot.possibleRecords = nil

	switch {
	case slot.entry != nil:
		// The slot's operation hasn't been written yet, so the Lease is recreated for it.
	case slot.failure.err != nil && s.createOutage.isPersistent(slot.answeredAt):
		// This slot may be needed to notice when Leases can be created again.
		s.giveUpCreating(slot)
	default:
		delete(s.slots, slot.number)
	}
}

// handleRead handles the Lease that was read after a conflict, or for a confirmation.
func (s *Store) handleRead(logger klog.Logger, slot *slot, lease *coordinationv1.Lease) {
	slot.stale = false
	if s.cfg.isUntaken(slot.lease, lease) {
		slot.lease = lease
		if lease.Annotations[wellknown.AnnForgetOperation] == "true" {
			s.stopOperation(slot, Forgotten)
		}
		return
	}

	// Another process has taken the Lease. If this process had written its operation to the Lease,
	// that operation is lost. An unwritten operation leaves the slot, and can usually get another.
	s.stopOperation(slot, Lost)
	slot.lost = true
	unwritten := slot.entry
	detach(slot)
	s.observe(logger, slot, lease)
	if other := slot.foreign; other != nil && other.op != nil {
		// The other process has just written the Lease and may be the next leader, so assume that
		// it is alive.
		other.state = leaseHeld
		if unwritten != nil && unwritten.state == Waiting && unwritten.claim == other.op.Claim.UID {
			unwritten.state = Lost // The other process was the first to record this same claim.
		}
	}
}

// stopOperation handles a record that somebody else has removed or taken over. If the slot's
// operation was already in the Lease, the operation gets the given state and leaves the slot. The
// caller must hold mu.
func (s *Store) stopOperation(slot *slot, state State) {
	slot.finished = nil
	if e := slot.entry; e != nil && e.isInLease() {
		e.state = state
		detach(slot)
		s.notify(e.claim)
	}
}
