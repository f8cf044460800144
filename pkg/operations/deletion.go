package operations

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
)

// This file holds back the deletion of a volume while a Lease has its operation.

// errNotCleared means that a Lease still has the record of a volume.
var errNotCleared = errors.New("a Lease still has the CreateVolume operation of the volume")

// awaited is a deletion that waits for the end of an operation.
type awaited struct {
	since time.Time
	timer *time.Timer // ends the wait
}

// Ended reports whether the volume of the claim may be deleted: no Lease contains its operation, from which a later
// process would create it again, or waiting for that is given up. After false, Listener.Changed is called when the result
// may have changed.
func (s *Store) Ended(claim types.UID) bool { return s.VolumeEnded(claim, "") }

// VolumeEnded is Ended, but operations of the claim for another volume name do not count. An empty name means any.
func (s *Store) VolumeEnded(claim types.UID, volumeName string) bool {
	s.mu.Lock()
	defer s.unlock()
	now := time.Now()
	since := now
	if last := s.stopAwaiting(claim, volumeName); last != nil {
		since = last.since
	}
	deadline := s.deletionDeadline(claim, volumeName, since, now)
	if s.cfg.ReadOnly || !now.Before(deadline) {
		return true
	}
	if s.awaited[claim] == nil {
		s.awaited[claim] = map[string]*awaited{}
	}
	timer := time.AfterFunc(deadline.Sub(now), func() { s.cfg.Listener.Changed(claim) })
	s.awaited[claim][volumeName] = &awaited{since: since, timer: timer}
	return false
}

// stopAwaiting removes the wait of a deletion and returns it, nil for none. mu is held.
func (s *Store) stopAwaiting(claim types.UID, volume string) *awaited {
	last := s.awaited[claim][volume]
	if last != nil {
		last.timer.Stop()
		if delete(s.awaited[claim], volume); len(s.awaited[claim]) == 0 {
			delete(s.awaited, claim)
		}
	}
	return last
}

// forgetDeletions removes old waits: their PersistentVolume may have been removed by somebody else. mu is held.
func (s *Store) forgetDeletions() {
	for claim, volumes := range s.awaited {
		for volume, a := range volumes {
			if time.Since(a.since) > deleteAfter {
				s.stopAwaiting(claim, volume)
				s.notify(claim) // if it is still there, it asks again
			}
		}
	}
}

// deletionDeadline has the records of the volume cleared, and returns until when its deletion waits. mu is held.
//
// If the volume were deleted first and the process died, the next one would create it again from the record. That costs no
// data, so the wait for a Lease that can't be cleared has an end, unlike that of Retain. While this process has the
// operation, the deadline moves on with each question: its own retry would create the volume again.
func (s *Store) deletionDeadline(claim types.UID, volume string, since, now time.Time) (deadline time.Time) {
	matches := func(about subject) bool { return about.claim == claim && (volume == "" || about.volume == volume) }
	switch e := s.entries[claim]; {
	case !s.discovery.done:
		// The deletion doesn't wait for this search. Under a role without Leases, each of its retries
		// would look as if a record held it.
		s.discovery.askAgain(now)
		return s.discovery.failure.deadline(since, now, maxWait)
	case e != nil && matches(e.subject):
		return now.Add(maxWait)
	}
	for _, slot := range s.slots {
		switch f := slot.foreign; {
		case f != nil && f.op != nil && matches(subjectOf(f.op)):
			deadline = later(deadline, f.op.Progress.EndsAt)
		case slices.ContainsFunc(slot.subjects, matches):
			s.hurry(slot)
			cleared := s.obstacleOf(slot).deadline(later(since, slot.holdUntil()), now, maxWait)
			deadline = later(deadline, later(cleared, slot.holdUntil()))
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
	if d := &s.discovery; !d.done && !apierr.Refused(d.failure.err) {
		return errors.Join(errors.New("the Leases of operations are not read yet"), d.failure.err)
	}
	var err error
	for _, slot := range s.slots {
		if slices.ContainsFunc(slot.subjects, func(about subject) bool { return about.volume == name && !about.retains }) {
			slot.finished = nil // there is no deletion to hold back
			s.hurry(slot)
			err = fmt.Errorf("%w: %s", errNotCleared, s.cfg.names().leaseName(slot.number))
			if slot.failure.err != nil {
				return fmt.Errorf("%w: %w", err, slot.failure.err)
			}
		}
	}
	return err
}
