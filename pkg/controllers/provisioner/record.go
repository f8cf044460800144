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

// record is the last step before each CreateVolume call. It writes the operation to a Lease, so
// that the next process can resume it after a crash. It returns the state machine's next input,
// which is Recorded if the call may be sent, and Withdrawn if it may not.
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
	before := p.cached // The plan may have a newer version of the claim than the cache.
	waiting, cancel := loop.UntilStop(ctx, 0)
	defer cancel()

	// The callback runs while the write is delayed, and records an event for each new cause.
	var lastCause string
	result := c.operations.Record(waiting, recordOf(op), func(err error) {
		if lastCause == "" {
			// The delay is counted once as a failed attempt, although the attempt continues.
			c.metrics.countReason(c.metrics.attemptsFailed, p.claim, string(provisioning.ReasonNotRecorded))
		}
		if lastCause != err.Error() {
			lastCause = err.Error()
			c.events.Record(p.claim, provisioning.EventNotRecorded(err))
		}
	})

	c.readClaim(p)
	// Unprotected means that the operation can't be recorded, and the driver is called anyway.
	mayCall := result.State == operations.Recorded || result.State == operations.Unprotected
	switch {
	case !mayCall, !c.isStillWanted(before, p.cached, op.Plan.Class):
		return provisioning.Withdrawn{}
	case errors.Is(result.Err, cluster.ErrNotGranted), errors.Is(result.Err, apierr.ErrNoPodNamespace):
		// Some drivers ship without this permission, and a hosted cluster may lack the pod's
		// namespace. The log says so once, instead of a Warning on each claim.
	case result.Err != nil:
		c.events.Record(p.claim, provisioning.EventUnprotected(result.Err))
	}
	return provisioning.Recorded{Unprotected: result.State == operations.Unprotected}
}

// recordChanges updates the record of an operation before its call is repeated.
func (c *Controller) recordChanges(ctx context.Context, op provisioning.Operation) provisioning.Input {
	waiting, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	switch state := c.operations.Rewrite(waiting, recordOf(op)).State; state {
	case operations.Recorded, operations.Unprotected:
		return provisioning.Recorded{Unprotected: state == operations.Unprotected}
	case operations.Waiting, operations.Recovered, operations.Lost, operations.Forgotten:
		// The record isn't written yet, or this process must not make the call.
	}
	return provisioning.Withdrawn{}
}

func recordOf(op provisioning.Operation) operations.Operation {
	record := operations.Of(op.Plan)
	record.Progress = op.Progress
	return record
}

// isStillWanted reports whether the claim still needs the same volume of the same class. before and
// after are its cached versions from before and after the wait for the Lease.
func (c *Controller) isStillWanted(before, after *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	classNow := c.cache.Class(class.Name)
	sameClass := classNow != nil && classNow.UID == class.UID
	if before == nil || claimstate.IsBoundOrDeleted(after) || !sameClass {
		return false
	}

	// Labels and third-party annotations are ignored, since they could just as well change during
	// the call. Otherwise a controller that updates the claim faster than a Lease can be written
	// would keep the claim from ever getting a volume.
	return claimstate.SameRequest(before, after)
}
