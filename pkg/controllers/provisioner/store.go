package provisioner

import (
	"context"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// operationStore records unfinished CreateVolume operations in Leases, so that another process can
// resume them after a crash. It is implemented by operations.Store, which documents the methods.
type operationStore interface {
	Run(ctx context.Context)
	Ready(ctx context.Context)
	IsReady() bool
	HasReadLeases() bool
	Release()
	Flush(ctx context.Context)

	Record(ctx context.Context, op operations.Operation, delayed func(error)) operations.Status
	Rewrite(ctx context.Context, op operations.Operation) operations.Status
	SetProgress(claim types.UID, progress provisioning.Progress)
	SetCleanup(ctx context.Context, claim types.UID, cleanup operations.Cleanup) (previous operations.Cleanup)
	Stopped(claim types.UID) error
	Confirm(ctx context.Context, claim types.UID)
	LeaseOf(claim types.UID) *coordinationv1.Lease

	EndAt(claim types.UID, holdUntil time.Time)
	Withdraw(claim types.UID)
	VolumeSaved(name string)
	Ended(claim types.UID) bool
	VolumeEnded(claim types.UID, volumeName string) bool
	Retain(name string) error
}

// noOperationStore is used if operations are not recorded. It allows every CreateVolume call, and
// never delays a deletion.
type noOperationStore struct{}

func (noOperationStore) Run(ctx context.Context)                      { <-ctx.Done() }
func (noOperationStore) Ready(context.Context)                        {}
func (noOperationStore) IsReady() bool                                { return true }
func (noOperationStore) HasReadLeases() bool                          { return false }
func (noOperationStore) Release()                                     {}
func (noOperationStore) Flush(context.Context)                        {}
func (noOperationStore) SetProgress(types.UID, provisioning.Progress) {}
func (noOperationStore) Stopped(types.UID) error                      { return nil }
func (noOperationStore) Confirm(context.Context, types.UID)           {}
func (noOperationStore) LeaseOf(types.UID) *coordinationv1.Lease      { return nil }
func (noOperationStore) EndAt(types.UID, time.Time)                   {}
func (noOperationStore) Withdraw(types.UID)                           {}
func (noOperationStore) VolumeSaved(string)                           {}
func (noOperationStore) Ended(types.UID) bool                         { return true }
func (noOperationStore) VolumeEnded(types.UID, string) bool           { return true }
func (noOperationStore) Retain(string) error                          { return nil }

func (noOperationStore) Record(context.Context, operations.Operation, func(error)) operations.Status {
	return operations.Status{State: operations.Unprotected}
}

func (noOperationStore) Rewrite(context.Context, operations.Operation) operations.Status {
	return operations.Status{State: operations.Unprotected}
}

func (noOperationStore) SetCleanup(context.Context, types.UID, operations.Cleanup) operations.Cleanup {
	return operations.Cleanup{}
}

// newOperationStore returns a store that notifies the listener of changes. If cfg.Operations is
// nil, it returns a noOperationStore.
func newOperationStore(cfg Config, listener operations.Listener) (operationStore, error) {
	if cfg.Operations == nil {
		return noOperationStore{}, nil
	}

	storeConfig := *cfg.Operations
	storeConfig.Listener = listener
	store, err := operations.New(storeConfig)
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
