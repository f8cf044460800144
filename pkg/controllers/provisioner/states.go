package provisioner

import (
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
)

// maxOrphans limits the orphaned operations. Beyond it the oldest ends.
const maxOrphans = 1000

// states has the state of each claim. Only a worker that holds the lock of the claim's volume changes it. Safe for
// concurrent use.
type states struct {
	mu       sync.Mutex
	byUID    map[types.UID]provisioning.State
	bySource map[string]map[types.UID]bool // source.Key → claims with an outstanding volume from that source
	// orphans has the orphaned operations with the time when they became so, except those in surplus, which must end.
	orphans map[types.UID]time.Time
	surplus map[types.UID]bool

	// volumes.go maintains these.
	volumes  map[types.UID]claimVolume
	reusing  map[types.UID]bool   // the claims whose request reuses its directory
	holders  map[types.UID]string // see setHolder
	lastRank uint64
}

func newStates() *states {
	return &states{
		byUID:    map[types.UID]provisioning.State{},
		bySource: map[string]map[types.UID]bool{},
		orphans:  map[types.UID]time.Time{},
		surplus:  map[types.UID]bool{},
		volumes:  map[types.UID]claimVolume{},
		reusing:  map[types.UID]bool{},
		holders:  map[types.UID]string{},
	}
}

func (s *states) get(claim types.UID) provisioning.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byUID[claim]
}

func (s *states) put(claim types.UID, state provisioning.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if key := outstandingFrom(s.byUID[claim]); key != "" {
		if delete(s.bySource[key], claim); len(s.bySource[key]) == 0 {
			delete(s.bySource, key)
		}
	}
	if op, _ := provisioning.OperationOf(state); op.Progress.OrphanedSince.IsZero() {
		delete(s.orphans, claim)
		delete(s.surplus, claim)
	} else if !s.surplus[claim] {
		s.orphans[claim] = op.Progress.OrphanedSince
	}
	s.putVolume(claim, state)
	if state == nil {
		delete(s.byUID, claim)
		return
	}
	s.byUID[claim] = state
	if key := outstandingFrom(state); key != "" {
		if s.bySource[key] == nil {
			s.bySource[key] = map[types.UID]bool{}
		}
		s.bySource[key][claim] = true
	}
}

// evictOrphan marks the oldest orphaned operation as surplus if there are too many, and returns its claim.
func (s *states) evictOrphan() (oldest types.UID, evicted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.orphans) <= maxOrphans {
		return "", false
	}
	for claim, since := range s.orphans {
		if oldest == "" || since.Before(s.orphans[oldest]) {
			oldest = claim
		}
	}
	delete(s.orphans, oldest)
	s.surplus[oldest] = true
	return oldest, true
}

func (s *states) isSurplus(claim types.UID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.surplus[claim]
}

// outstandingFrom returns the source.Key of an outstanding volume, "" for none.
func outstandingFrom(state provisioning.State) string {
	if !provisioning.Outstanding(state) {
		return ""
	}
	return source.Key(provisioning.ClaimOf(state))
}

// hasSource reports whether a volume from the source with that source.Key is outstanding.
func (s *states) hasSource(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.bySource[key]) > 0
}

// plansFrom returns the plans of the outstanding volumes from the source with that source.Key.
func (s *states) plansFrom(key string) (plans []*provisioning.Plan) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for claim := range s.bySource[key] {
		op, _ := provisioning.OperationOf(s.byUID[claim])
		plans = append(plans, op.Plan)
	}
	return plans
}

// where returns the claims for whose state match returns true, sorted.
func (s *states) where(match func(provisioning.State) bool) []types.UID {
	s.mu.Lock()
	defer s.mu.Unlock()
	var claims []types.UID
	for uid, state := range s.byUID {
		if match(state) {
			claims = append(claims, uid)
		}
	}
	slices.Sort(claims)
	return claims
}
