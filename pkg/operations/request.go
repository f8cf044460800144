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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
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
	// subject and content are those of entry when the request started.
	subject subject
	content content
	// renewAfter is the time from this write to the next renewal.
	renewAfter time.Duration
	// confirms is set if the Lease is read to confirm that it still has this operation, and not
	// because of a conflict.
	confirms *entry
	// subjectsBefore identifies the records that the Lease may have contained before the request.
	subjectsBefore []subject
	// acquired becomes the acquireTime of the Lease.
	acquired time.Time
	sentAt   time.Time
}

// start sends a request for the slot, or queues the slot if too many requests are running. The
// caller must hold mu.
func (s *Store) start(slot *slot, v verb) {
	now := time.Now()
	if v.isPaced() {
		if !s.pace.hasRoom(now) {
			s.pace.push(slot)
			return
		}
		s.pace.started(now)
	}

	r := request{verb: v, slot: slot, lease: slot.lease, subjectsBefore: slot.subjects, acquired: now, sentAt: now}
	r.renewAfter = renewEvery
	if v == getLease && !slot.stale {
		r.confirms = slot.entry
	}
	if e := slot.wanted(now); e != nil && (v == createLease || v == updateLease) {
		r.entry = e
		r.renewAfter = s.takeTurn(e, now)
		r.subject = e.subject
		r.content = e.content
		r.acquired = e.since
		if !slices.Contains(slot.subjects, e.subject) {
			slot.subjects = append(slot.subjects, e.subject)
		}
	}

	slot.inFlight = true
	s.send(r)
}

// do sends the request and returns the resulting Lease, which is nil after a deletion.
func (s *Store) do(ctx context.Context, r request) (*coordinationv1.Lease, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	name := s.cfg.names().leaseName(r.slot.number)
	switch r.verb {
	case getLease:
		return s.cfg.Leases.Get(ctx, name, metav1.GetOptions{})
	case deleteLease:
		unchanged := &metav1.Preconditions{UID: &r.lease.UID, ResourceVersion: &r.lease.ResourceVersion}
		return nil, s.cfg.Leases.Delete(ctx, name, metav1.DeleteOptions{Preconditions: unchanged})
	case createLease, updateLease, noRequest:
		// Writes are handled below.
	}

	lease := cmp.Or(r.lease.DeepCopy(), &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: name}})
	if err := s.cfg.fill(lease, r.content, r.acquired, r.sentAt); err != nil {
		return nil, err
	}
	lease.Spec.LeaseDurationSeconds = new(int32(math.Ceil((r.renewAfter + renewalGrace).Seconds())))

	if r.verb == createLease {
		return s.cfg.Leases.Create(ctx, lease, metav1.CreateOptions{})
	}
	// One empty entry clears the managed fields, which the API server would compute for each write:
	// https://kubernetes.io/docs/reference/using-api/server-side-apply/#clearing-managedfields
	lease.ManagedFields = []metav1.ManagedFieldsEntry{{}}
	return s.cfg.Leases.Update(ctx, lease, metav1.UpdateOptions{})
}

// handle updates the slot from the result of its request, wakes the callers that are waiting for
// it, and schedules the next request.
func (s *Store) handle(logger klog.Logger, r request, lease *coordinationv1.Lease, err error) {
	s.mu.Lock()
	defer s.unlock()

	slot := r.slot
	slot.inFlight = false
	slot.answeredAt = time.Now()
	if r.verb.isPaced() {
		s.pace.answered(r.sentAt, slot.answeredAt, err)
	}
	for _, about := range slot.subjects {
		s.wakeDeletion(about.claim)
	}

	switch {
	case r.verb == deleteLease && err == nil, r.verb != createLease && apierrors.IsNotFound(err):
		s.handleGone(slot)
	case r.confirms != nil:
		s.handleConfirmation(logger, r, lease, err)
	case err == nil && r.verb == getLease:
		s.handleRead(logger, slot, lease)
	case err == nil:
		s.handleWritten(r, lease)
	case r.verb == deleteLease && !apierrors.IsConflict(err):
		logger.V(2).Info("Cannot delete a free Lease, keeping it", "lease", klog.KObj(r.lease), "err", err)
		s.deleteFailedAt = slot.answeredAt
	default:
		s.handleFailure(r, withRule(err, string(r.verb)))
	}

	if slot.entry != nil {
		signal(slot.entry.changed)
	}
	signal(s.answered)
	s.logHealth(logger)
	s.startWaiting()
	s.schedule(slot)
}

func (s *Store) handleWritten(r request, lease *coordinationv1.Lease) {
	slot := r.slot
	slot.lease = lease
	slot.failure = outage{}
	s.pace.written(slot, r.sentAt, slot.answeredAt)
	if r.verb == createLease {
		s.creates = outage{}
	} else {
		s.writes = outage{}
	}

	slot.subjects = nil
	slot.awaited = false
	if slot.finished != r.entry && !time.Now().Before(slot.holdUntil()) {
		slot.finished = nil
	}
	if r.entry == nil {
		return
	}

	slot.subjects = []subject{r.subject}
	// The first record in a new Lease lacks the Lease's UID. If our clock differs from the API
	// server's, a later process would mistake it for a copy from a backup. In that case, it counts
	// as stored only after the next write has added the UID.
	if r.verb != createLease || isAsCreated(lease) {
		r.entry.stored = r.content
		r.entry.storedAt = r.sentAt
		r.entry.renewAfter = r.renewAfter
		r.entry.confirmedAt = r.sentAt
	}
}

// handleConfirmation handles the result of a read that stands in for a slowed renewal.
func (s *Store) handleConfirmation(logger klog.Logger, r request, lease *coordinationv1.Lease, err error) {
	e := r.confirms
	if err != nil {
		// Renew the record instead. A renewal reveals the same changes, and only a failed write
		// shows that operations can't be recorded.
		e.storedAt = time.Time{}
		return
	}

	e.confirmedAt = r.sentAt
	if r.slot.entry == e && e.stored == e.content {
		r.slot.awaited = false
	}
	s.handleRead(logger, r.slot, lease)
}

// handleFailure sets the backoff after a failed request. The slot keeps the subject of the record
// that the request tried to write, unless the request was refused. After a timeout or a 5xx
// response, the record may be in the Lease, so Retain and VolumeEnded must wait for it.
func (s *Store) handleFailure(r request, err error) {
	slot := r.slot
	now := time.Now()
	conflict := apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err)
	slot.stale = slot.stale || conflict
	slot.failure.fail(err, r.sentAt, now)
	if conflict && slot.failure.failures == 1 {
		// A first conflict usually means that somebody else wrote the Lease, so read it at once.
		slot.failure.retryAt = now
		return
	}

	// A caller that is still waiting sets this again.
	slot.awaited = false
	shared := &s.writes
	if slot.lease == nil {
		shared = &s.creates
	}
	shared.fail(err, r.sentAt, now)
	slot.failure.retryAt = later(slot.failure.retryAt, shared.retryAt)

	if apierr.Refused(err) {
		slot.subjects = r.subjectsBefore
		// An earlier create may have succeeded without a response. Admission can refuse this one
		// before the API server would report AlreadyExists, so the Lease has to be read.
		slot.stale = slot.stale || slot.lease == nil && len(slot.subjects) > 0
	}
	if slot.lease == nil && shared.failsOpen(now) {
		s.giveUpCreating(slot)
	}
	if apierr.OverQuota(err) {
		s.quotaExceededAt = now
		s.scheduleAll()
	}
}

// giveUpCreating detaches the operation from a slot whose Lease can't be created, so that it can
// look for a free Lease. One slot keeps trying, to notice the end of the outage. So does every slot
// whose record may have been written.
func (s *Store) giveUpCreating(failed *slot) {
	detach(failed)
	keepsTrying := func(other *slot) bool { return other != failed && other.lease == nil && other.entry == nil }
	if len(failed.subjects) == 0 && s.slots.find(keepsTrying) != nil {
		delete(s.slots, failed.number)
	}
}

// handleGone handles a Lease that no longer exists. Deleting a Lease is one way for an
// administrator to end its operation.
func (s *Store) handleGone(slot *slot) {
	s.stop(slot, Forgotten)
	slot.lease = nil
	slot.stale = false
	slot.subjects = nil

	switch {
	case slot.entry != nil:
		// The slot's operation hasn't been written yet, so the Lease is recreated for it.
	case slot.failure.err != nil && s.creates.failsOpen(slot.answeredAt):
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
			s.stop(slot, Forgotten)
		}
		return
	}

	// Another process has taken the Lease.
	s.stop(slot, Lost)
	unwritten := slot.entry
	detach(slot)
	s.observe(logger, slot, lease)
	if other := slot.foreign; other != nil && other.op != nil {
		other.state = leaseHeld // Its holder has just written it, and may be the next leader.
		if unwritten != nil && unwritten.state == Waiting && unwritten.claim == other.op.Claim.UID {
			unwritten.state = Lost
		}
	}
}

// stop handles a record that somebody else has removed or taken over. If the slot's operation was
// already in the Lease, it gets the given state and leaves the slot. The caller must hold mu.
func (s *Store) stop(slot *slot, state State) {
	slot.finished = nil
	if e := slot.entry; e != nil && e.isInLease() {
		e.state = state
		detach(slot)
		s.notify(e.claim)
	}
}
