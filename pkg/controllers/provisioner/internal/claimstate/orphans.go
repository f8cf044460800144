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
	// ManyOrphans is the number of orphaned operations beyond which the oldest ends after orphanGrace.
	ManyOrphans = 1000
	// orphanGrace gives a driver that is merely slow the time to finish, because ending an
	// operation leaks its volume.
	orphanGrace = time.Hour
	// maxOrphans is the number beyond which the oldest ends immediately, which bounds memory and calls.
	maxOrphans = 10_000
)

// orphan says since when the operation of a claim has been orphaned. The time is zero if it isn't.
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
func (t *Table) putOrphan(before, now orphan) {
	if before == now {
		return
	}

	delete(t.surplus, now.claim)
	if i, found := slices.BinarySearchFunc(t.orphans, before, compareOrphans); found {
		t.orphans = slices.Delete(t.orphans, i, i+1)
	}
	if !now.since.IsZero() {
		i, _ := slices.BinarySearchFunc(t.orphans, now, compareOrphans)
		t.orphans = slices.Insert(t.orphans, i, now)
	}
}

// EvictOrphans marks the orphaned operations that must end as surplus, and returns their claims.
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
