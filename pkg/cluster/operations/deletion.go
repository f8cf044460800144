package operations

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// A volume shouldn't be deleted while a Lease still has a record of its CreateVolume operation,
// because a later process could send the recorded request again and recreate the volume.

// errNotCleared means that a Lease still has the record of a volume.
var errNotCleared = errors.New("a Lease still has the CreateVolume operation of the volume")

// waitingDeletion is the deletion of a volume that waits for the end of its operation.
type waitingDeletion struct {
	since time.Time
	// timer notifies the listener when the wait is over.
	timer *time.Timer
}

// ClearForDeletion speeds up the writes that clear the records of the claim's volume, and reports
// whether the volume may be deleted. That is the case once this process has ended the operation, and
// either no Lease contains it or the Store has given up waiting for that. The claim's operations for
// other volume names don't count. With Config.ReadOnly, the result is always true.
//
// ClearForDeletion doesn't end the operation. If it returns false, the Store remembers when the wait
// began, and calls Listener.Changed when the result may have changed.
func (s *Store) ClearForDeletion(claim types.UID, volumeName string) (mayDelete bool) {
	s.mu.Lock()
	defer s.unlock()

	now := time.Now()
	since := now
	if earlier := s.removeWaitingDeletion(claim, volumeName); earlier != nil {
		since = earlier.since // The caller has asked before, so its wait continues.
	}
	deadline := s.prepareDeletion(claim, volumeName, since, now)
	if s.cfg.ReadOnly || !now.Before(deadline) {
		// Recording is disabled, no record delays the deletion, or the wait is over.
		return true
	}

	if s.waitingDeletions[claim] == nil {
		s.waitingDeletions[claim] = map[string]*waitingDeletion{}
	}
	timer := time.AfterFunc(deadline.Sub(now), func() { s.cfg.Listener.Changed(claim) })
	s.waitingDeletions[claim][volumeName] = &waitingDeletion{since: since, timer: timer}
	return false
}

// removeWaitingDeletion removes the waiting deletion of the volume and returns it, or nil if there
// is none. The caller must hold mu.
func (s *Store) removeWaitingDeletion(claim types.UID, volume string) *waitingDeletion {
	deletion := s.waitingDeletions[claim][volume]
	if deletion != nil {
		deletion.timer.Stop()
		// Remove the volume, and also the claim if this was its last volume.
		if delete(s.waitingDeletions[claim], volume); len(s.waitingDeletions[claim]) == 0 {
			delete(s.waitingDeletions, claim)
		}
	}
	return deletion
}

// forgetDeletions removes the deletions that have waited for a long time, because somebody else may
// have removed their PersistentVolumes. The caller must hold mu.
func (s *Store) forgetDeletions() {
	for claim, volumes := range s.waitingDeletions {
		for volume, deletion := range volumes {
			if time.Since(deletion.since) > deleteAfter {
				s.removeWaitingDeletion(claim, volume)
				s.notify(claim) // If the deletion is still pending, the caller asks again.
			}
		}
	}
}

// prepareDeletion returns the time until which the deletion of the volume must wait, unless its
// records are cleared sooner. If this process has ended the operation, it speeds up the writes that
// clear them. since is when the deletion began to wait. The caller must hold mu.
func (s *Store) prepareDeletion(claim types.UID, volume string, since, now time.Time) (deadline time.Time) {
	matches := func(record recordSummary) bool {
		return record.claim == claim && record.volume == volume
	}

	switch e := s.entries[claim]; {
	case !s.discovery.done:
		// The Leases haven't been read yet, so the deletion waits for the search for up to maxWait.
		// If the API server has refused the search, the deadline is now. If the searches are paused,
		// a new one may be requested, but waiting for it would make each retry look as if a record
		// delayed the deletion.
		s.discovery.requestSearchIfPaused(now)
		return s.discovery.failure.deadline(since, now, maxWait)
	case e != nil && matches(e.recordSummary):
		// This process still has the operation, and its next retry would recreate the volume. So the
		// deadline keeps moving until the operation ends.
		return now.Add(maxWait)
	}

	for _, slot := range s.slots {
		switch other := slot.foreign; {
		case other != nil && other.op != nil && matches(summaryOf(other.op)):
			// Another process's record delays the deletion only until the time that it names, if any.
			deadline = later(deadline, other.op.Progress.EndsAt)
		case slices.ContainsFunc(slot.possibleRecords, matches):
			// Wait until the record may be cleared (holdUntil), and then for the write that clears
			// it. Unlike in ClearForRetention, the wait for that write is limited, because a volume
			// that is recreated after a crash loses no data.
			s.scheduleUrgently(slot)
			giveUpAt := s.outageOf(slot).deadline(later(since, slot.holdUntil()), now, maxWait)
			deadline = later(deadline, later(giveUpAt, slot.holdUntil()))
		}
	}
	return deadline
}

// wakeDeletion notifies the listener if a deletion is waiting for the claim. The caller must hold mu.
func (s *Store) wakeDeletion(claim types.UID) {
	if s.waitingDeletions[claim] != nil {
		s.notify(claim)
	}
}

// ClearForRetention clears the records of a volume whose reclaim policy was changed to Retain. It
// returns an error for as long as a record with the old policy may remain, with no time limit. If such
// a record outlived the PersistentVolume, a later process would repeat its request and delete the data.
func (s *Store) ClearForRetention(name string) error {
	s.mu.Lock()
	defer s.unlock()

	// Any Lease could have such a record, so wait for the search, unless the API server refuses it.
	if d := &s.discovery; !d.done && !apierr.Refused(d.failure.err) {
		return errors.Join(errors.New("the Leases of operations are not read yet"), d.failure.err)
	}

	var err error
	for _, slot := range s.slots {
		if slices.ContainsFunc(slot.possibleRecords, func(record recordSummary) bool {
			return record.volume == name && !record.retains
		}) {
			slot.finished = nil // There is no deletion to delay.
			s.scheduleUrgently(slot)
			err = fmt.Errorf("%w: %s", errNotCleared, s.cfg.names().leaseName(slot.number))
			if slot.failure.err != nil {
				// This error explains the wait best. Any other slots are left to the caller's retry.
				return fmt.Errorf("%w: %w", err, slot.failure.err)
			}
		}
	}
	return err
}
