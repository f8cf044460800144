package operations

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// errNotCleared means that a Lease still has the record of a volume.
var errNotCleared = errors.New("a Lease still has the CreateVolume operation of the volume")

// awaited is a deletion that waits for the end of an operation.
type awaited struct {
	since time.Time
	timer *time.Timer // ends the wait
}

// End ends the operation of the claim. The next operation replaces it in its Lease; after a second without one the Lease
// is cleared. It does nothing if the claim has no operation.
func (s *Store) End(claim types.UID) { s.EndAt(claim, time.Time{}) }

// EndAt is End, but the record stays until that time, and Ended is false so long.
func (s *Store) EndAt(claim types.UID, holdUntil time.Time) {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil {
		s.end(e, holdUntil)
	}
}

// Withdraw ends the operation of a claim for which the driver was not called. It does not end an operation that an
// earlier process began, because that process may have called the driver.
func (s *Store) Withdraw(claim types.UID) {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil && e.state != Recovered {
		s.end(e, time.Time{})
	}
}

func (s *Store) end(e *entry, holdUntil time.Time) {
	delete(s.entries, e.claim)
	if slot := e.slot; slot != nil {
		slot.holdUntil = holdUntil
		detach(slot)
		s.schedule(slot)
	}
	s.wakeDeletion(e.claim)
	s.adoptFor(e.claim, leaseAbandoned) // concurrent processes may have left a record each
}

// detach takes the operation, if any, from the slot. mu is held.
func detach(slot *slot) {
	if e := slot.entry; e != nil {
		e.slot, slot.entry = nil, nil
		slot.endedAt, slot.awaited = time.Now(), false
		signal(e.changed)
	}
}

// VolumeSaved ends the records that other processes have of the volume with that name, because it has a
// PersistentVolume. This includes those that the next search finds, when the PersistentVolume may be gone.
func (s *Store) VolumeSaved(name string) {
	s.mu.Lock()
	defer s.unlock()
	if !s.cfg.Exclusive && s.needsSearch() && !refused(s.discovery.failure.err) {
		s.discovery.saved[name] = time.Now()
	}
	for _, slot := range s.slots {
		if f := slot.foreign; f != nil && f.op != nil && f.op.VolumeName == name {
			s.reclaim(slot)
		}
	}
}

// Ended reports whether the volume of the claim may be deleted: no Lease contains its operation, from which a later
// process would create it again, or waiting for that is given up. After false, Listener.Changed is called when the result
// may have changed.
func (s *Store) Ended(claim types.UID) bool {
	s.mu.Lock()
	defer s.unlock()
	now := time.Now()
	since := now
	if last := s.awaited[claim]; last != nil {
		since = last.since
		last.timer.Stop()
		delete(s.awaited, claim)
	}
	deadline := s.deletionDeadline(claim, since, now)
	if s.cfg.ReadOnly || !now.Before(deadline) {
		return true
	}
	timer := time.AfterFunc(deadline.Sub(now), func() { s.cfg.Listener.Changed(claim) })
	s.awaited[claim] = &awaited{since: since, timer: timer}
	return false
}

// deletionDeadline has the records of the claim cleared, and returns until when its deletion waits. mu is held.
func (s *Store) deletionDeadline(claim types.UID, since, now time.Time) (deadline time.Time) {
	switch {
	case !s.discovery.done:
		return s.discovery.failure.deadline(since, now)
	case s.entries[claim] != nil:
		return now.Add(maxWait)
	}
	for _, slot := range s.slots {
		if slot.mayContain(claim) {
			s.hurry(slot)
			cleared := s.obstacleOf(slot).deadline(later(since, slot.holdUntil), now)
			deadline = later(deadline, later(cleared, slot.holdUntil))
		}
	}
	return deadline
}

// wakeDeletion notifies the listener if a deletion waits for the claim. mu is held.
func (s *Store) wakeDeletion(claim types.UID) {
	if s.awaited[claim] != nil {
		s.notify(claim)
	}
}

// Retain clears the records of a volume whose PersistentVolume was changed to Retain. It returns an error while one of them
// may be left, however long that takes: without the PersistentVolume, a later process would replay it and delete the data.
func (s *Store) Retain(name string) error {
	s.mu.Lock()
	defer s.unlock()
	if d := &s.discovery; !d.done && !refused(d.failure.err) {
		return errors.Join(errors.New("the Leases of operations are not read yet"), d.failure.err)
	}
	var err error
	for _, slot := range s.slots {
		if slices.ContainsFunc(slot.subjects, func(about subject) bool { return about.volume == name && !about.retains }) {
			slot.holdUntil = time.Time{} // there is no deletion to hold back
			s.hurry(slot)
			err = fmt.Errorf("%w: %s", errNotCleared, s.cfg.names().leaseName(slot.number))
			if slot.failure.err != nil {
				return fmt.Errorf("%w: %w", err, slot.failure.err)
			}
		}
	}
	return err
}
