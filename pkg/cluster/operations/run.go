package operations

import (
	"context"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/client-go/util/flowcontrol"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

const (
	// backgroundQPS limits the requests that aren't urgent, such as renewals, so that they don't
	// delay the records of new operations. It is enough to renew maxLeases Leases.
	backgroundQPS = 100
	// shutdownDeleteTimeout limits how long a shutdown, and therefore the next leader, waits for the
	// deletion of free Leases, which are those that hold no operation.
	shutdownDeleteTimeout = time.Second
)

// Run takes over the CreateVolume operations of earlier processes, and writes the Leases that
// record operations until ctx ends. It returns when the last request has ended. Call it only once.
func (s *Store) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()

	s.setSender(func(req request) {
		running.Go(func() {
			var lease *coordinationv1.Lease
			err := loop.Guard(ctx, "operations", func() (err error) {
				lease, err = s.callAPI(ctx, req)
				return err
			})
			s.handleResponse(klog.FromContext(ctx), req, lease, err)
		})
	})
	running.Go(func() { s.sendInBackground(ctx) })
	loop.Restart(ctx, "operations", s.discover) // This blocks until ctx ends.

	s.setSender(nil)
	s.backgroundQueue.ShutDown()
}

func (s *Store) setSender(send func(request)) {
	s.mu.Lock()
	defer s.unlock()
	s.send = send
}

func (s *Store) sendInBackground(ctx context.Context) {
	limiter := flowcontrol.NewTokenBucketRateLimiter(backgroundQPS, backgroundQPS)
	for limiter.Wait(ctx) == nil {
		slot, shutdown := s.backgroundQueue.Get()
		if shutdown {
			return
		}

		s.mu.Lock()
		if next := s.requestOrSetTimer(slot); next != noRequest {
			s.startRequest(slot, next)
		}
		s.unlock()
		s.backgroundQueue.Done(slot)
	}
}

// schedule arranges the next request of a slot, which is the Store's state for one Lease. It must
// be called after each change of a slot. The caller must hold mu.
func (s *Store) schedule(slot *slot) {
	if slot.canBeDropped() && s.slots[slot.number] == slot {
		delete(s.slots, slot.number)
	}
	switch next := s.requestOrSetTimer(slot); {
	case next == noRequest:
		// If a request is needed later, the slot's timer calls schedule again.
	case !slot.awaited:
		s.backgroundQueue.Add(slot)
	default:
		s.startRequest(slot, next)
	}
}

// startQueued starts the requests that the limit on concurrent requests has held back, as far as
// the limit now allows and they are still needed. The caller must hold mu.
func (s *Store) startQueued() {
	for slot := s.pace.pop(time.Now()); slot != nil; slot = s.pace.pop(time.Now()) {
		if next := s.requestOrSetTimer(slot); next != noRequest {
			s.startRequest(slot, next)
		}
	}
}

// scheduleAll schedules every slot. The caller must hold mu.
func (s *Store) scheduleAll() {
	for _, slot := range s.slots {
		s.schedule(slot)
	}
}

// scheduleUrgently is like schedule, but bypasses the background queue because a caller is waiting
// for the slot's next request. The caller must hold mu.
func (s *Store) scheduleUrgently(slot *slot) {
	slot.awaited = true
	s.schedule(slot)
}

// requestOrSetTimer returns the request that the slot needs now, or noRequest. If the slot needs a
// request later, it sets the slot's timer for that time. The caller must hold mu.
func (s *Store) requestOrSetTimer(slot *slot) verb {
	now := time.Now()
	keepFree := deleteAfter
	if s.shuttingDown || now.Sub(s.quotaExceededAt) < deleteAfter {
		// Delete free Leases at once. This process has no more use for them, or a quota is exhausted
		// and other programs in the namespace need Leases too.
		keepFree = 0
	}

	next, sendAt := slot.nextRequest(keepFree, now)
	switch {
	case next != deleteLease, s.shuttingDown:
		// The other cases replace or postpone a deletion, which a shutdown has no time for.
	case slot == s.pace.probe && s.pace.recordsAreLate(now):
		// Writes have been too slow. Rewrite this free Lease instead of deleting it, to find out
		// whether they are quick again.
		next = updateLease
		sendAt = slot.answeredAt.Add(retryMax)
	default:
		// After one deletion has failed, all deletions pause.
		sendAt = later(sendAt, s.deleteFailedAt.Add(deleteAfter))
	}

	switch wait := time.Until(sendAt); {
	case next == noRequest, s.send == nil, s.slots[slot.number] != slot:
		// There is nothing to send, Run isn't running, or the slot has been dropped.
	case next == deleteLease && s.discovery.byName:
		// Without permission to list Leases, a search reads them one number after another, and ends
		// at a large gap. Keep the Lease, so that no such gap arises.
	case next == deleteLease && s.shuttingDown && !slot.awaited:
		// A shutdown makes only one attempt to delete each Lease.
	case wait <= 0:
		return next
	case slot.timer != nil:
		slot.timer.Reset(wait)
	default:
		slot.timer = time.AfterFunc(wait, func() {
			s.mu.Lock()
			defer s.unlock()
			s.schedule(slot)
		})
	}
	return noRequest
}

// Release gives up the Leases of the unfinished operations. Call it when no CreateVolume call is
// running anymore. The next process then adopts the operations immediately, and knows that the
// shutdown didn't interrupt a call. Use Flush to wait for the writes.
func (s *Store) Release() {
	s.mu.Lock()
	defer s.unlock()

	s.released = true
	for _, e := range s.entries {
		e.content.status.LeftBy = s.cfg.Identity
	}
	for _, slot := range s.slots {
		if e := slot.finished; e != nil {
			e.content.status.LeftBy = s.cfg.Identity
		}
	}
	s.scheduleAll()
}

// Flush waits until the Leases contain what they should, or until ctx ends. It doesn't wait for
// writes that are refused. If Release has been called, it then deletes the free Leases. Run must be
// running, and Flush must not be called more than once.
func (s *Store) Flush(ctx context.Context) {
	if !s.awaitAnswers(ctx, s.advanceFlush) {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, shutdownDeleteTimeout)
	defer cancel()
	if s.startDeletingFreeLeases() {
		s.awaitAnswers(ctx, s.deletionsEnded)
	}
}

// awaitAnswers checks done after each response until it is true. It returns false if ctx ends first.
func (s *Store) awaitAnswers(ctx context.Context, done func() bool) bool {
	for !done() {
		select {
		case <-s.answered:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// startDeletingFreeLeases starts the deletions of a shutdown. It does nothing and returns false
// unless Release has been called. Preconditions protect a Lease that another process has begun to
// use. A process that is about to use a deleted Lease recreates it.
func (s *Store) startDeletingFreeLeases() bool {
	s.mu.Lock()
	defer s.unlock()

	s.shuttingDown = s.released
	for _, slot := range s.slots {
		if s.shuttingDown && slot.foreign == nil && slot.isFree() {
			s.scheduleUrgently(slot)
			slot.awaited = false // This prevents a second attempt.
		}
	}
	return s.shuttingDown
}

// deletionsEnded reports whether all requests for free Leases have ended.
func (s *Store) deletionsEnded() bool {
	s.mu.Lock()
	defer s.unlock()
	return s.slots.find(func(slot *slot) bool { return slot.inFlight && slot.isFree() }) == nil
}

// advanceFlush starts to clear the records of ended operations, and reports whether Flush has no
// more writes to wait for.
func (s *Store) advanceFlush() bool {
	s.mu.Lock()
	defer s.unlock()

	now := time.Now()
	flushed := true
	for _, slot := range s.slots {
		switch e := slot.wantedEntry(now); {
		case s.outageOf(slot).isPersistent(now):
			// The writes are refused or have been failing for too long, so don't wait for them.
		case e != nil:
			flushed = flushed && e.stored == e.content
		case len(slot.possibleRecords) > 0:
			s.scheduleUrgently(slot)
			flushed = false
		}
	}
	return flushed
}

// recordingError returns why new operations aren't recorded, or nil. The caller must hold mu.
func (s *Store) recordingError() error {
	now := time.Now()
	switch {
	case !s.discovery.done && s.discovery.failure.isPersistent(now):
		return s.discovery.failure.err
	case s.writeOutage.isPersistent(now):
		return s.writeOutage.err
	case s.createOutage.isPersistent(now):
		return s.createOutage.err
	case s.pace.recordsAreLate(now):
		return errNoAnswer
	case len(s.slots) >= maxLeases && len(s.entries) >= maxLeases:
		return errLimit
	}
	return nil
}

// logRecordingState logs when recording starts to fail, and when it recovers. The caller must hold mu.
func (s *Store) logRecordingState(logger klog.Logger) {
	err := s.recordingError()
	switch {
	case s.cfg.ReadOnly:
		// Recording is disabled on purpose.
	case err != nil && !s.failureLogged:
		logger.Error(err,
			"Operations cannot be recorded: a volume may be orphaned if this process is killed during its CreateVolume call")
	case err == nil && s.failureLogged:
		logger.Info("Operations can be recorded again")
	}
	s.failureLogged = err != nil
}
