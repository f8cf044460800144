package capacity

import (
	"context"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
)

const (
	// ownerInterval is the shortest time between two lookups of the workload that owns the
	// CSIStorageCapacity objects. The garbage collector deletes them along with that workload.
	ownerInterval = 10 * time.Second
	// ownerTimeout is how long a lookup may hold up a worker.
	ownerTimeout = 3 * time.Second
)

// ownerLookup is what is known about the owner of the objects.
type ownerLookup struct {
	// last is the owner that was found last. It is nil if the objects have none.
	last *metav1.OwnerReference
	// began is when the latest lookup began.
	began time.Time
	// succeeded is false while that lookup runs, and after it has failed.
	succeeded bool
}

// ownerFor returns the owner that an object should have, or nil to leave its owners alone. The object
// is nil if it has yet to be created.
//
// After `kubectl delete --cascade=orphan`, the sidecar's pod outlives its workload. The garbage
// collector would delete every object that names that workload, so the owner is looked up again first.
func (c *Controller) ownerFor(ctx context.Context, object *storagev1.CSIStorageCapacity) *metav1.OwnerReference {
	var known ownerLookup
	var mustLookUp bool
	c.change(func(s *state) {
		needsOwner := object == nil || !owned(object, s.owner.last)
		mustLookUp = needsOwner && c.cfg.FindOwner != nil && time.Since(s.owner.began) >= ownerInterval
		if mustLookUp { // Record the start now, so that other workers don't begin a lookup too.
			s.owner = ownerLookup{last: s.owner.last, began: time.Now()}
		}
		known = s.owner
	})
	if mustLookUp {
		known = c.lookUpOwner(ctx, known)
		c.change(func(s *state) { s.owner = known })
	}

	// While the owner is unconfirmed, an existing object keeps its owners. A new object gets the last
	// known owner anyway, because an object without an owner would outlast an uninstallation.
	if known.succeeded || object == nil {
		return known.last
	}
	return nil
}

// lookUpOwner calls FindOwner and returns the completed lookup, or the unchanged one after an error.
func (c *Controller) lookUpOwner(ctx context.Context, lookup ownerLookup) ownerLookup {
	ctx, cancel := context.WithTimeout(ctx, ownerTimeout)
	defer cancel()
	owner, err := c.cfg.FindOwner(ctx)
	if err != nil {
		klog.FromContext(ctx).Info(
			"Cannot look up the owner of the capacity objects, leaving the owners of existing ones unchanged", "err", err)
		return lookup
	}
	return ownerLookup{last: owner, began: lookup.began, succeeded: true}
}
