package operations

import (
	"context"
	"sync"
	"time"

	"k8s.io/klog/v2"
)

// Run takes over the operations of earlier processes and records new ones until ctx ends. It returns when the last request has ended. It
// may be called once.
func (s *Store) Run(ctx context.Context) {
	var requests sync.WaitGroup
	defer requests.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		if next := s.startRequests(ctx, &requests); !next.IsZero() {
			timer.Reset(time.Until(next))
		}
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		case <-timer.C:
		}
	}
}

// startRequests starts the search and the requests that are due. It returns when the next one is due; zero means after the next change.
func (s *Store) startRequests(ctx context.Context, requests *sync.WaitGroup) (next time.Time) {
	now := time.Now()
	s.mu.Lock()
	defer s.release()
	if ctx.Err() != nil {
		return next
	}
	if d := s.discovery; !d.running && (!d.done || !d.at.IsZero()) {
		if now.Before(d.at) {
			next = d.at
		} else {
			d.running = true
			requests.Go(func() { s.search(ctx) })
		}
	}
	if s.discovery.done { // a recovered operation may be of the same claim as one in the queue
		s.tracker.assign()
	}
	return earlier(next, s.updateLeases(ctx, requests, now))
}

// search reads the Leases and schedules the next search. mu is not held.
func (s *Store) search(ctx context.Context) {
	s.recheckRights(ctx)
	leases, err := findLeases(ctx, s.cfg.Leases, s.cfg.names())
	if err != nil {
		s.observe(ctx, "get", err)
	}
	now := time.Now()
	s.mu.Lock()
	defer s.unlock()
	s.discovery.running = false
	if err != nil {
		klog.FromContext(ctx).Info("Cannot read the Leases of operations, trying again", "err", err.Error())
		s.discovery.err = err
		s.discovery.failures++
	} else {
		s.discovery.update(ctx, leases, now)
		s.updateReady()
	}
	s.discovery.at = s.discovery.next(now, s.denied != nil)
}

// updateLeases starts the requests for slots that are due, first those that operations wait for. It returns when the next one is due; zero
// means after the next change. mu is held.
func (s *Store) updateLeases(ctx context.Context, requests *sync.WaitGroup, now time.Time) (next time.Time) {
	renewEvery := leaseDuration / 3
	if s.cfg.Exclusive {
		renewEvery = 0
	}
	for _, waiting := range []bool{true, false} {
		for _, slot := range s.tracker.slots {
			action, at := slot.next(now, renewEvery)
			switch {
			case action == noRequest:
				next = earlier(next, at)
			case (slot.op != nil && !slot.recorded) != waiting:
			case s.inFlight == maxRequests:
				return next // Run continues after the next response
			default:
				s.start(ctx, requests, slot, action)
			}
		}
	}
	return next
}

// earlier returns the earlier time. Zero means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// start starts a request for the slot. mu is held.
func (s *Store) start(ctx context.Context, requests *sync.WaitGroup, slot *slot, action action) {
	slot.inFlight = true
	s.inFlight++
	r := request{action: action, number: slot.number, lease: slot.lease, op: slot.op}
	if action == writeOperation {
		r.text = slot.textFor(slot.lease.UID)
	}
	requests.Go(func() {
		resp := s.send(ctx, r)
		s.mu.Lock()
		defer s.unlock()
		s.inFlight--
		s.handle(slot, resp)
		s.updateReady()
		if s.flushed != nil && !s.tracker.slots.clearAll() {
			close(s.flushed)
			s.flushed = nil
		}
	})
}

// handle updates the slot from a response. mu is held.
func (s *Store) handle(slot *slot, r response) {
	if s.tracker.handle(slot, r) {
		s.discovery.at = time.Now().Add(retryStart)
	}
}

// Flush waits until no Lease contains an ended operation, or until ctx ends. It needs Run and may be called once.
func (s *Store) Flush(ctx context.Context) {
	s.mu.Lock()
	flushed := make(chan struct{})
	if s.tracker.slots.clearAll() {
		s.flushed = flushed
	} else {
		close(flushed)
	}
	s.unlock()
	select {
	case <-flushed:
	case <-ctx.Done():
	}
}
