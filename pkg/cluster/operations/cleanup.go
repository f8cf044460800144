package operations

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
)

// Cleanup is a DeleteVolume call for the volume of an operation, which has no PersistentVolume. The
// driver may continue the call after a crash, so the next process must not give that volume to a claim.
// The zero value means that no such call can be running. A success or a final error removes the call.
type Cleanup struct {
	Handle string    `json:"handle"`
	SentAt time.Time `json:"sentAt"`
	// Until is when the call no longer holds claims back. The record stays that long.
	Until time.Time `json:"until"`
}

// SetCleanup stores a call in the record of the claim's operation, and returns the call that was there.
// It waits for the write as long as Rewrite would. The removal of a call is awaited too, because the
// record of an ended operation stays for a moment, and a crash would then hold the claim for minutes.
func (s *Store) SetCleanup(ctx context.Context, claim types.UID, cleanup Cleanup) (previous Cleanup) {
	s.mu.Lock()
	e := s.entries[claim]
	if e != nil {
		previous = e.content.status.Cleanup
		e.content.status.Cleanup = cleanup
		if e.slot != nil {
			s.schedule(e.slot)
		}
	}
	s.unlock()

	if e != nil && cleanup != previous {
		s.await(ctx, e, continuing, func(error) {})
	}
	return previous
}

// keepUntil returns until when the record must outlast its operation, so that a crash can't lose the
// call. The limit is for a record from a process whose clock was ahead.
func (c Cleanup) keepUntil() time.Time {
	if limit := time.Now().Add(deletions.MaxHold); c.Until.After(limit) {
		return limit
	}
	return c.Until
}
