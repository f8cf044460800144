package claimstate

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file has the part of Table that limits the number of orphaned operations. These are the
// unfinished CreateVolume operations whose claim is deleted or bound to another volume.

const (
	// ManyOrphans is a soft limit. Above it, the oldest orphaned operation ends after orphanGrace.
	ManyOrphans = 1000
	// orphanGrace gives a driver that is merely slow the time to finish, because ending an
	// operation leaks its volume.
	orphanGrace = time.Hour
	// maxOrphans is the hard limit, which bounds memory and calls. Above it, the oldest ends at once.
	maxOrphans = 10_000
)

// orphan says when the operation of a claim became orphaned. since is zero if it isn't orphaned.
type orphan struct {
	since time.Time
	claim types.UID
}

func compareOrphans(a, b orphan) int {
	return cmp.Or(a.since.Compare(b.since), cmp.Compare(a.claim, b.claim))
}

func orphanOf(claim types.UID, state provisioning.State) orphan {
	op, _ := provisioning.OperationOf(state)
	return orphan{since: op.Progress.OrphanedSince, claim: claim}
}

// putOrphan updates t.orphans and t.surplus after a change of a claim's state. The caller holds t.mu.
func (t *Table) putOrphan(oldEntry, newEntry orphan) {
	if oldEntry == newEntry {
		return
	}

	delete(t.surplus, newEntry.claim)
	if i, found := slices.BinarySearchFunc(t.orphans, oldEntry, compareOrphans); found {
		t.orphans = slices.Delete(t.orphans, i, i+1)
	}
	if !newEntry.since.IsZero() {
		i, _ := slices.BinarySearchFunc(t.orphans, newEntry, compareOrphans)
		t.orphans = slices.Insert(t.orphans, i, newEntry)
	}
}

// EvictOrphans chooses the orphaned operations that must end because there are too many. It marks
// them as surplus and returns their claims, which the caller must queue.
func (t *Table) EvictOrphans(now time.Time) (evicted []types.UID) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for len(t.orphans) > ManyOrphans {
		oldest := t.orphans[0]
		isYoung := now.Sub(oldest.since) < orphanGrace
		if isYoung && len(t.orphans) <= maxOrphans {
			break
		}
		t.orphans = t.orphans[1:]
		t.surplus[oldest.claim] = true
		evicted = append(evicted, oldest.claim)
	}
	return evicted
}

// IsSurplus reports whether EvictOrphans has decided that the claim's operation must end.
func (t *Table) IsSurplus(claim types.UID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.surplus[claim]
}
