package provisioner

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// record is the last step before each call: it records the operation, unless the call has to wait.
func (c *Controller) record(ctx context.Context, p *pass) provisioning.Input {
	if !c.sharing.MayCreate(ctx, p.claim, p.operation().Plan) {
		return provisioning.Withdrawn{}
	}
	if _, first := p.state.(provisioning.Beginning); first {
		return c.recordOperation(ctx, p)
	}
	return c.recordChanges(ctx, p.operation())
}

// recordOperation records the new operation of the claim in a Lease, and waits for the write.
func (c *Controller) recordOperation(ctx context.Context, p *pass) provisioning.Input {
	op := p.operation()
	before := p.cached // the claim of the plan may be newer than the cache
	waiting, cancel := loop.UntilStop(ctx, 0)
	defer cancel()

	// The callback runs while the write is delayed, and tells the claim each new cause.
	var told string
	result := c.operations.Record(waiting, recordOf(op), func(err error) {
		if told == "" {
			c.metrics.countReason(c.metrics.attemptsFailed, p.claim, string(provisioning.ReasonNotRecorded)) // The attempt goes on.
		}
		if told != err.Error() {
			told = err.Error()
			c.events.Record(p.claim, provisioning.EventNotRecorded(err))
		}
	})

	c.readClaim(p)
	mayCall := result.State == operations.Recorded || result.State == operations.Unprotected
	switch {
	case !mayCall, !c.isStillWanted(before, p.cached, op.Plan.Class):
		return provisioning.Withdrawn{}
	case errors.Is(result.Err, cluster.ErrNotGranted), errors.Is(result.Err, apierr.ErrNoPodNamespace):
		// Some drivers ship like that. The log says so once, and their claims get no warning each.
	case result.Err != nil:
		c.events.Record(p.claim, provisioning.EventUnprotected(result.Err))
	}
	return provisioning.Recorded{Unprotected: result.State == operations.Unprotected}
}

// recordChanges brings the record of an open operation up to date before a further call.
func (c *Controller) recordChanges(ctx context.Context, op provisioning.Operation) provisioning.Input {
	waiting, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	switch state := c.operations.Rewrite(waiting, recordOf(op)).State; state {
	case operations.Recorded, operations.Unprotected:
		return provisioning.Recorded{Unprotected: state == operations.Unprotected}
	case operations.Waiting, operations.Recovered, operations.Lost, operations.Forgotten:
	}
	return provisioning.Withdrawn{}
}

func recordOf(op provisioning.Operation) operations.Operation {
	record := operations.Of(op.Plan)
	record.Progress = op.Progress
	return record
}

// isStillWanted reports whether the claim, as cached before and after a wait, still needs the same volume of that class.
func (c *Controller) isStillWanted(before, after *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	classNow := c.cache.Class(class.Name)
	sameClass := classNow != nil && classNow.UID == class.UID
	if before == nil || claimstate.IsBoundOrDeleted(after) || !sameClass {
		return false
	}
	// Labels and other annotations might just as well have changed during the call. If they counted, a controller that
	// updates the claim faster than a Lease can be written would keep it from ever getting a volume.
	return claimstate.SameRequest(before, after)
}
