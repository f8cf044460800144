package operations

import (
	"context"
	"fmt"
	"sync"
)

// Store records operations. Its methods may be called concurrently. Only Run, Flush, Ready and Check block.
type Store struct {
	cfg  *Config
	wake chan struct{} // wakes Run

	mu          sync.Mutex // guards the fields below and all that tracker and discovery contain
	tracker     *tracker
	discovery   *discovery
	inFlight    int           // requests for slots
	denied      error         // the right that is missing, nil for none
	ready       chan struct{} // see Ready
	readyClosed bool          // ready is closed or about to be
	flushed     chan struct{} // see Flush; nil unless it waits
}

// New returns a Store. It sends no requests before Run.
func New(cfg Config) (*Store, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	tracker := newTracker(&cfg)
	return &Store{
		cfg: &cfg, wake: make(chan struct{}, 1), tracker: tracker, discovery: &discovery{cfg: &cfg, tracker: tracker}, ready: make(chan struct{}),
	}, nil
}

// Begin requests that the operation is recorded and returns its status. If that is Waiting, Listener.Changed is called when it changes. If
// the claim already has an operation, Begin returns the status of that one. The caller must not change what op points to.
func (s *Store) Begin(op Operation) Status {
	s.mu.Lock()
	defer s.unlock()
	if e, ok := s.tracker.entries[op.Claim.UID]; ok {
		return s.statusOf(e)
	}
	op.Driver, op.Node = s.cfg.Driver, s.cfg.Node
	e := &entry{op: &op}
	s.tracker.entries[op.Claim.UID] = e
	var err error
	switch e.text, err = Encode(op, placeholderUID); {
	case err != nil:
		s.tracker.unprotect(e, "too_large", err)
	case s.denied != nil:
		s.tracker.unprotect(e, "denied", s.denied)
	case s.discovery.done && s.cfg.ReadOnly:
		e.status = Status{State: Unprotected}
	default:
		s.tracker.queue = append(s.tracker.queue, e)
	}
	return s.statusOf(e)
}

// statusOf returns the status of an operation. mu is held.
func (s *Store) statusOf(e *entry) Status {
	status := e.status
	switch {
	case status.State != Waiting || status.Err != nil:
	case !s.discovery.done && s.discovery.err != nil:
		status.Err = fmt.Errorf("read the operations of earlier processes: %w", s.discovery.err)
	case e.slot == nil && s.discovery.done && !s.tracker.fits(e):
		status.Err = errLimit
	}
	return status
}

// Ready waits until this process has taken over the operations of earlier processes, or cannot for lack of a right, or until ctx ends.
func (s *Store) Ready(ctx context.Context) {
	select {
	case <-s.ready:
	case <-ctx.Done():
	}
}

// IsReady reports whether Ready would return at once.
func (s *Store) IsReady() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

// updateReady closes ready if its condition holds, after the listener was called for all recovered operations. It also notifies the
// listener of the claims for which Ended returned false. mu is held.
func (s *Store) updateReady() {
	tookOver := s.discovery.done && !s.tracker.slots.contain(func(slot *slot) bool { return slot.recovered && !slot.recorded })
	if s.readyClosed || (!tookOver && s.denied == nil) {
		return
	}
	s.readyClosed = true
	for claim := range s.tracker.awaited {
		s.tracker.notify(claim)
	}
	clear(s.tracker.awaited)
	s.tracker.callbacks = append(s.tracker.callbacks, func() { close(s.ready) })
}

// unlock unlocks mu, calls the listener, and wakes Run.
func (s *Store) unlock() {
	s.release()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// release unlocks mu and calls the listener.
func (s *Store) release() {
	callbacks := s.tracker.callbacks
	s.tracker.callbacks = nil
	s.mu.Unlock()
	for _, call := range callbacks {
		call()
	}
}
