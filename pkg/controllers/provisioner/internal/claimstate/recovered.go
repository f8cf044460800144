package claimstate

import (
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// Recovered holds the CreateVolume operations that earlier processes have recorded in Leases, and
// that this process hasn't resumed yet. The zero value is empty. It is safe for concurrent use.
type Recovered struct {
	mu    sync.Mutex
	byUID map[types.UID]operations.Operation
}

// Put adds an operation.
func (r *Recovered) Put(op operations.Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byUID == nil {
		r.byUID = map[types.UID]operations.Operation{}
	}
	r.byUID[op.Claim.UID] = op
}

// Get returns the operation of the claim, and whether it has one.
func (r *Recovered) Get(claim types.UID) (operations.Operation, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	op, ok := r.byUID[claim]
	return op, ok
}

// FromSource reports whether an operation creates a volume from the data source with that source.Key.
func (r *Recovered) FromSource(key string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, op := range r.byUID {
		if source.Key(op.Plan().Claim) == key {
			return true
		}
	}
	return false
}

// PlansFromUID returns the plans of the unfinished operations whose data source has that UID.
func (r *Recovered) PlansFromUID(sourceUID types.UID) (plans []*provisioning.Plan) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, op := range r.byUID {
		if op.Source.UID == sourceUID && op.Progress.EndsAt.IsZero() {
			plans = append(plans, op.Plan())
		}
	}
	return plans
}

// Drop removes the operation of the claim.
func (r *Recovered) Drop(claim types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byUID, claim)
}
