package claimstate

import (
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// Table holds the provisioning state of each claim in memory. Only a worker that holds the lock of
// a claim's volume changes its state. It is safe for concurrent use.
type Table struct {
	// Recovered holds the operations of earlier processes until they are resumed and get a state.
	Recovered Recovered

	// isBoundOrDeleted reports whether the cache shows that the claim has no use for a new volume.
	isBoundOrDeleted func(claim types.UID) bool

	// mu guards all of the following fields.
	mu    sync.Mutex
	byUID map[types.UID]provisioning.State
	// bySource indexes the claims with an outstanding volume by the source.Key of their data
	// source. A volume is outstanding while it may exist without a PersistentVolume.
	bySource index[string]

	// orphans lists the operations whose claim no longer needs the volume, oldest first. If there are
	// too many, the oldest move to surplus, and must then end. orphans.go maintains both fields.
	orphans []orphan
	surplus map[types.UID]bool

	volumes claimVolumes
}

// New returns an empty Table.
func New(isBoundOrDeleted func(claim types.UID) bool) *Table {
	return &Table{
		isBoundOrDeleted: isBoundOrDeleted,
		byUID:            map[types.UID]provisioning.State{},
		bySource:         index[string]{},
		surplus:          map[types.UID]bool{},
		volumes:          newClaimVolumes(),
	}
}

// Get returns the state of the claim, or nil if it has none.
func (t *Table) Get(claim types.UID) provisioning.State {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byUID[claim]
}

// Put replaces the state of the claim. A nil state removes it.
func (t *Table) Put(claim types.UID, state provisioning.State) {
	t.mu.Lock()
	defer t.mu.Unlock()

	oldState := t.byUID[claim]
	t.bySource.remove(outstandingSourceKey(oldState), claim)
	t.putOrphan(orphanOf(claim, oldState), orphanOf(claim, state))
	t.putVolume(claim, state)
	if state == nil {
		delete(t.byUID, claim)
		return
	}

	t.byUID[claim] = state
	if key := outstandingSourceKey(state); key != "" {
		t.bySource.add(key, claim)
	}
}

// outstandingSourceKey returns the claim's source.Key if its volume is outstanding, or else "".
func outstandingSourceKey(state provisioning.State) string {
	if !provisioning.Outstanding(state) {
		return ""
	}
	return source.Key(provisioning.ClaimOf(state))
}

// HasSource reports whether a volume from the data source with the given source.Key is outstanding.
func (t *Table) HasSource(key string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.bySource[key]) > 0
}

// PlansFrom returns the plans of the outstanding volumes from the data source with that source.Key.
func (t *Table) PlansFrom(key string) (plans []*provisioning.Plan) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for claim := range t.bySource[key] {
		op, _ := provisioning.OperationOf(t.byUID[claim])
		plans = append(plans, op.Plan)
	}
	return plans
}

// Where returns the sorted UIDs of the claims whose state satisfies match.
func (t *Table) Where(match func(provisioning.State) bool) []types.UID {
	t.mu.Lock()
	defer t.mu.Unlock()
	var claims []types.UID
	for uid, state := range t.byUID {
		if match(state) {
			claims = append(claims, uid)
		}
	}
	slices.Sort(claims)
	return claims
}

// HasOperation reports whether the claim may have a volume that has no PersistentVolume yet.
func (t *Table) HasOperation(claim types.UID) bool {
	_, recovered := t.Recovered.Get(claim)
	return recovered || provisioning.Outstanding(t.Get(claim))
}

// IsBoundOrDeleted reports whether the cache shows that the claim has no use for a new volume.
func (t *Table) IsBoundOrDeleted(claim types.UID) bool { return t.isBoundOrDeleted(claim) }
