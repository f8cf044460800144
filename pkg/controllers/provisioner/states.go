package provisioner

import (
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
)

// states has the state of each claim. Only a worker that holds the lock of the claim's volume changes it. Safe for
// concurrent use.
type states struct {
	// isOrphaned reports whether the cache shows that the claim has no use for a new volume.
	isOrphaned func(claim types.UID) bool

	mu       sync.Mutex
	byUID    map[types.UID]provisioning.State
	bySource index[string] // the outstanding volumes, by source.Key

	// orphans.go maintains these.
	orphans []orphan           // the oldest first, without those in surplus
	surplus map[types.UID]bool // the orphaned operations that must end

	volumes claimVolumes
}

func newStates(isOrphaned func(claim types.UID) bool) *states {
	return &states{
		isOrphaned: isOrphaned,
		byUID:      map[types.UID]provisioning.State{},
		bySource:   index[string]{},
		surplus:    map[types.UID]bool{},
		volumes:    newClaimVolumes(),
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
	before := s.byUID[claim]
	s.bySource.remove(outstandingFrom(before), claim)
	s.putOrphan(orphanOf(claim, before), orphanOf(claim, state))
	s.putVolume(claim, state)
	if state == nil {
		delete(s.byUID, claim)
		return
	}

	s.byUID[claim] = state
	if key := outstandingFrom(state); key != "" {
		s.bySource.add(key, claim)
	}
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
