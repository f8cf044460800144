package provisioner

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file has the part of states that limits the number of orphaned operations.

const (
	// manyOrphans is the number of orphaned operations beyond which the oldest ends after orphanGrace.
	// Ending one leaks its volume, and a driver that is merely slow finishes it within that time.
	manyOrphans = 1000
	orphanGrace = time.Hour
	// maxOrphans is the number beyond which the oldest ends at once, which bounds memory and calls.
	maxOrphans = 10_000
)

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

// putOrphan keeps orphans and surplus up to date with a change of a claim's state. mu is held.
func (s *states) putOrphan(before, now orphan) {
	if before == now {
		return
	}

	delete(s.surplus, now.claim)
	if i, found := slices.BinarySearchFunc(s.orphans, before, compareOrphans); found {
		s.orphans = slices.Delete(s.orphans, i, i+1)
	}
	if !now.since.IsZero() {
		i, _ := slices.BinarySearchFunc(s.orphans, now, compareOrphans)
		s.orphans = slices.Insert(s.orphans, i, now)
	}
}

// evictOrphans marks the orphaned operations that must end as surplus, and returns their claims.
func (s *states) evictOrphans(now time.Time) (evicted []types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.orphans) > manyOrphans {
		oldest := s.orphans[0]
		isYoung := now.Sub(oldest.since) < orphanGrace
		if isYoung && len(s.orphans) <= maxOrphans {
			break
		}
		s.orphans = s.orphans[1:]
		s.surplus[oldest.claim] = true
		evicted = append(evicted, oldest.claim)
	}
	return evicted
}

func (s *states) isSurplus(claim types.UID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.surplus[claim]
}
