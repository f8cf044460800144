package provisioner

import (
	"context"
	"fmt"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
)

// operationStore records operations. It is implemented by operations.Store, which describes the methods.
type operationStore interface {
	Run(ctx context.Context)
	Begin(op operations.Operation) operations.Status
	End(claim types.UID)
	Withdraw(claim types.UID)
	Ended(claim types.UID) bool
	Check(ctx context.Context, claim types.UID) error
	Flush(ctx context.Context)
	Ready(ctx context.Context)
	IsReady() bool
}

// noOperationStore is the operationStore if operations are not recorded.
type noOperationStore struct{}

func (noOperationStore) Run(ctx context.Context)                { <-ctx.Done() }
func (noOperationStore) End(types.UID)                          {}
func (noOperationStore) Withdraw(types.UID)                     {}
func (noOperationStore) Ended(types.UID) bool                   { return true }
func (noOperationStore) Check(context.Context, types.UID) error { return nil }
func (noOperationStore) Flush(context.Context)                  {}
func (noOperationStore) Ready(context.Context)                  {}
func (noOperationStore) IsReady() bool                          { return true }
func (noOperationStore) Begin(operations.Operation) operations.Status {
	return operations.Status{State: operations.Unprotected}
}

// newOperationStore returns a store that notifies the listener of changes. If cfg.Operations is nil, it returns a noOperationStore.
func newOperationStore(cfg Config, listener operations.Listener) (operationStore, error) {
	if cfg.Operations == nil {
		return noOperationStore{}, nil
	}
	with := *cfg.Operations
	with.Listener = listener
	store, err := operations.New(with)
	if err != nil {
		return nil, err
	}
	if cfg.Registerer != nil {
		if err := store.Register(cfg.Registerer); err != nil {
			return nil, fmt.Errorf("register metrics of operations: %w", err)
		}
	}
	return store, nil
}

// recoveredOperations has the operations of earlier processes that are not resumed yet. The zero value is empty. Safe for concurrent use.
type recoveredOperations struct {
	mu    sync.Mutex
	byUID map[types.UID]operations.Operation
}

func (r *recoveredOperations) put(op operations.Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byUID == nil {
		r.byUID = map[types.UID]operations.Operation{}
	}
	r.byUID[op.Claim.UID] = op
}

func (r *recoveredOperations) get(claim types.UID) (operations.Operation, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	op, ok := r.byUID[claim]
	return op, ok
}

// fromSource reports whether one of the operations creates a volume from the source with that source.Key.
func (r *recoveredOperations) fromSource(key string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, op := range r.byUID {
		if source.Key(op.Plan().Claim) == key {
			return true
		}
	}
	return false
}

func (r *recoveredOperations) drop(claim types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byUID, claim)
}
