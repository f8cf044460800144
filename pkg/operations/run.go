package operations

import (
	"context"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/client-go/util/flowcontrol"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

const (
	// backgroundQPS limits the requests that nobody waits for, such as renewals, so that they don't
	// delay the records of new operations. It is enough to renew maxLeases.
	backgroundQPS = 100
	// deleteAtStop limits how long a shutdown, and therefore the next leader, waits for the
	// deletion of free Leases.
	deleteAtStop = time.Second
)

// Run takes over the CreateVolume operations of earlier processes, and writes the Leases that
// record operations until ctx ends. It returns when the last request has ended. Call it only once.
func (s *Store) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	s.setSender(func(r request) {
		running.Go(func() {
			var lease *coordinationv1.Lease
			err := loop.Guard(ctx, "operations", func() (err error) {
				lease, err = s.do(ctx, r)
				return err
			})
			s.handle(klog.FromContext(ctx), r, lease, err)
		})
	})
	running.Go(func() { s.sendInBackground(ctx) })
	loop.Restart(ctx, "operations", s.discover)

	s.setSender(nil)
	close(s.stopped)
	s.background.ShutDown()
}

func (s *Store) setSender(send func(request)) {
	s.mu.Lock()
	defer s.unlock()
	s.send = send
}

func (s *Store) sendInBackground(ctx context.Context) {
	limiter := flowcontrol.NewTokenBucketRateLimiter(backgroundQPS, backgroundQPS)
	for limiter.Wait(ctx) == nil {
		slot, shutdown := s.background.Get()
		if shutdown {
			return
		}
		s.mu.Lock()
		if v := s.due(slot); v != noRequest {
			s.start(slot, v)
		}
		s.unlock()
		s.background.Done(slot)
	}
}

// schedule arranges the next request of a slot, which is the Store's state for one Lease. It must
// be called after each change of a slot. The caller must hold mu.
func (s *Store) schedule(slot *slot) {
	if slot.isNeedless() && s.slots[slot.number] == slot {
		delete(s.slots, slot.number)
	}
	switch v := s.due(slot); {
	case v == noRequest:
		// If a request is needed later, the slot's timer calls schedule again.
	case !slot.awaited:
		s.background.Add(slot)
	default:
		s.start(slot, v)
	}
}

// startWaiting starts the queued requests that may run and are still needed. The caller must hold mu.
func (s *Store) startWaiting() {
	for slot := s.pace.pop(time.Now()); slot != nil; slot = s.pace.pop(time.Now()) {
		if v := s.due(slot); v != noRequest {
			s.start(slot, v)
		}
	}
}

func (s *Store) scheduleAll() {
	for _, slot := range s.slots {
		s.schedule(slot)
	}
}

// hurry is like schedule, but bypasses the background queue because a caller is waiting for the
// slot's next request. The caller must hold mu.
func (s *Store) hurry(slot *slot) {
	slot.awaited = true
	s.schedule(slot)
}

// due returns the request that the slot needs now, or noRequest. If the slot needs a request later,
// due sets its timer. The caller must hold mu.
func (s *Store) due(slot *slot) verb {
	now := time.Now()
	keepFree := deleteAfter
	if s.stopping || now.Sub(s.quotaExceededAt) < deleteAfter {
		keepFree = 0 // Other programs in the namespace need Leases too.
	}

	next, at := slot.next(keepFree, now)
	switch {
	case next != deleteLease, s.stopping:
		// Only deletions are replaced or postponed, and not during a shutdown.
	case slot == s.pace.probe && s.pace.isLate(now):
		// Rewrite this free Lease instead, to find out whether writes are quick again.
		next = updateLease
		at = slot.answeredAt.Add(retryMax)
	default:
		at = later(at, s.deleteFailedAt.Add(deleteAfter))
	}

	switch wait := time.Until(at); {
	case next == noRequest, s.send == nil, s.slots[slot.number] != slot:
		// There is nothing to send, Run isn't running, or the slot has been dropped.
	case next == deleteLease && s.discovery.byName:
		// Keep the Lease, because a search by name ends at a large gap in the numbers.
	case next == deleteLease && s.stopping && !slot.awaited:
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
// running anymore. The next process then adopts them immediately, and knows that the shutdown
// didn't interrupt a call. Use Flush to wait for the writes.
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
	if !s.awaitAnswers(ctx, s.flushed) {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, deleteAtStop)
	defer cancel()
	if s.deleteFree() {
		s.awaitAnswers(ctx, s.deleted)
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

// deleteFree starts to delete the free Leases if Release has been called, and reports whether it
// has. Preconditions protect a Lease that another process has begun to use. A process that is about
// to use a deleted Lease recreates it.
func (s *Store) deleteFree() bool {
	s.mu.Lock()
	defer s.unlock()
	s.stopping = s.released
	for _, slot := range s.slots {
		if s.stopping && slot.foreign == nil && slot.isFree() {
			s.hurry(slot)
			slot.awaited = false
		}
	}
	return s.stopping
}

// deleted reports whether all requests for free Leases have ended.
func (s *Store) deleted() bool {
	s.mu.Lock()
	defer s.unlock()
	return s.slots.find(func(slot *slot) bool { return slot.inFlight && slot.isFree() }) == nil
}

// flushed reports whether Flush has no more writes to wait for. It also hurries the clearing of
// records whose operations have ended.
func (s *Store) flushed() bool {
	s.mu.Lock()
	defer s.unlock()

	now := time.Now()
	flushed := true
	for _, slot := range s.slots {
		switch e := slot.wanted(now); {
		case s.obstacleOf(slot).failsOpen(now):
			// The writes are refused or have been failing for too long, so don't wait for them.
		case e != nil:
			flushed = flushed && e.stored == e.content
		case len(slot.subjects) > 0:
			s.hurry(slot)
			flushed = false
		}
	}
	return flushed
}

// health returns why new operations aren't recorded, or nil if they are. The caller must hold mu.
func (s *Store) health() error {
	now := time.Now()
	switch {
	case !s.discovery.done && s.discovery.failure.failsOpen(now):
		return s.discovery.failure.err
	case s.writes.failsOpen(now):
		return s.writes.err
	case s.creates.failsOpen(now):
		return s.creates.err
	case s.pace.isLate(now):
		return errNoAnswer
	case len(s.slots) >= maxLeases && len(s.entries) >= maxLeases:
		return errLimit
	}
	return nil
}

// logHealth logs when recording starts to fail, and when it recovers. The caller must hold mu.
func (s *Store) logHealth(logger klog.Logger) {
	err := s.health()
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
