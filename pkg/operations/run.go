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
	// backgroundQPS limits the requests that nobody waits for, so that they do not delay first records. It is enough to
	// renew maxLeases.
	backgroundQPS = 100
	// deleteAtStop limits the time for which a stop, and so the next leader, waits for the deletion of free Leases.
	deleteAtStop = time.Second
)

// Run takes over the operations of earlier processes and writes the Leases until ctx ends. It returns when the last
// request has ended. It may be called once.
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

// schedule must be called after each change of a slot. It sees to its next request. mu is held.
func (s *Store) schedule(slot *slot) {
	if slot.isNeedless() && s.slots[slot.number] == slot {
		delete(s.slots, slot.number)
	}
	switch v := s.due(slot); {
	case v == noRequest:
	case !slot.awaited:
		s.background.Add(slot)
	default:
		s.start(slot, v)
	}
}

// startWaiting starts the requests whose turn has come, if they are still needed. mu is held.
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

// hurry is schedule for a slot whose next write somebody waits for. mu is held.
func (s *Store) hurry(slot *slot) {
	slot.awaited = true
	s.schedule(slot)
}

// due returns the request that the slot needs now. For a later one it sets the slot's timer. mu is held.
func (s *Store) due(slot *slot) verb {
	now := time.Now()
	keepFree := deleteAfter
	if s.stopping || now.Sub(s.quotaExceededAt) < deleteAfter {
		keepFree = 0 // other programs in the namespace need Leases too
	}
	v, at := slot.next(keepFree, now)
	switch {
	case v != deleteLease, s.stopping:
	case slot == s.pace.probe && s.pace.isLate(now):
		v = updateLease
		at = slot.answeredAt.Add(retryMax)
	default:
		at = later(at, s.deleteFailedAt.Add(deleteAfter))
	}
	switch wait := time.Until(at); {
	case v == noRequest, s.send == nil, s.slots[slot.number] != slot:
	case v == deleteLease && s.discovery.byName: // a search by name ends at a large gap
	case v == deleteLease && s.stopping && !slot.awaited: // it has had its one attempt
	case wait <= 0:
		return v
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

// Release gives up the Leases of the outstanding operations, when no call is running any more. The next process then
// adopts them at once, and knows that the end of this one has cut off no call. Flush waits for the writes.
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

// Flush waits until the Leases contain what they should, or until ctx ends. It does not wait for writes that are refused.
// After Release it then deletes the free Leases. It needs Run and may be called once.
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

// awaitAnswers returns true when done does, and false if ctx ends first.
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

// deleteFree starts the deletions of a stop, and reports whether this is one. Their preconditions keep a Lease that another
// process has begun to use. A process that is about to use one creates it again.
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

func (s *Store) deleted() bool {
	s.mu.Lock()
	defer s.unlock()
	return s.slots.find(func(slot *slot) bool { return slot.inFlight && slot.isFree() }) == nil
}

func (s *Store) flushed() bool {
	s.mu.Lock()
	defer s.unlock()
	now := time.Now()
	flushed := true
	for _, slot := range s.slots {
		switch e := slot.wanted(now); {
		case s.obstacleOf(slot).failsOpen(now):
		case e != nil:
			flushed = flushed && e.stored == e.content
		case len(slot.subjects) > 0:
			s.hurry(slot)
			flushed = false
		}
	}
	return flushed
}

// health returns why new operations are not recorded, nil if they are. mu is held.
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

// logHealth logs a change of the health. mu is held.
func (s *Store) logHealth(logger klog.Logger) {
	err := s.health()
	switch {
	case s.cfg.ReadOnly:
	case err != nil && !s.failureLogged:
		logger.Error(err, "Operations cannot be recorded: a volume may be orphaned if this process is killed during its CreateVolume call")
	case err == nil && s.failureLogged:
		logger.Info("Operations can be recorded again")
	}
	s.failureLogged = err != nil
}
