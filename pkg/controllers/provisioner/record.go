package provisioner

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// A record is an operation as it is stored in a Lease, from which the next process can resume it after
// a crash. This file writes the record before the driver is called.

// admitCall is the last step before each CreateVolume call. It writes the record, and returns the state
// machine's next input, which is Recorded if the call may be sent, and Withdrawn if it may not.
func (c *Controller) admitCall(ctx context.Context, p *pass) provisioning.Input {
	if !c.sharing.MayCreate(ctx, p.claim, p.operation().Plan) {
		return provisioning.Withdrawn{} // The driver may be deleting the same volume.
	}
	if _, isFirstCall := p.state.(provisioning.Beginning); isFirstCall {
		return c.admitFirstCall(ctx, p)
	}

	input := c.rewriteRecord(ctx, p.operation())
	_, isRecorded := input.(provisioning.Recorded)
	// In the state Unsaved, the record is followed by a retry of the PersistentVolume, not by a call.
	_, callFollows := p.state.(provisioning.Creating)
	if isRecorded && callFollows {
		if withdrawn := c.sharing.ConfirmOverwrite(ctx, p.operation().Plan); withdrawn != nil {
			return withdrawn
		}
	}
	return input
}

// maxPlanAge is how long a first call may wait and still use its plan. The Secret, the data source and
// the topology were read before the wait, so a longer one is followed by a new attempt.
const maxPlanAge = 30 * time.Second

// admitFirstCall writes the record of the claim's new operation, and waits for that write. The claim can
// change during the wait, so admitFirstCall then checks that the claim still needs the volume.
func (c *Controller) admitFirstCall(ctx context.Context, p *pass) provisioning.Input {
	op := p.operation()
	// The check compares two cached versions, because the plan's claim may be newer than the cache.
	claimBeforeWait := p.cachedClaim

	// A shutdown ends the wait, and so does a PersistentVolume that another process has saved.
	waitCtx, cancel := loop.UntilStop(ctx)
	defer cancel()
	c.recordWaits.Store(p.uid, cancel)
	defer c.recordWaits.Delete(p.uid)

	result := c.awaitRecord(waitCtx, p)

	// Unprotected means that the operation can't be recorded, and the driver is called anyway.
	mayCall := result.State == operations.Recorded || result.State == operations.Unprotected
	if mayCall {
		if withdrawn := c.sharing.ConfirmOverwrite(ctx, op.Plan); withdrawn != nil {
			return withdrawn
		}
	}

	c.refreshCachedClaim(p) // This sets p.cachedClaim to the version after the wait.
	switch {
	case !mayCall, !c.isStillWanted(claimBeforeWait, p.cachedClaim, op.Plan.Class):
		// The operation's record doesn't allow a call, or the claim or its class has changed.
		return provisioning.Withdrawn{}
	case errors.Is(result.Err, cluster.ErrNotGranted), errors.Is(result.Err, apierr.ErrNoPodNamespace):
		// The Lease can't be written because the driver ships without that permission, or because a
		// hosted cluster lacks the pod's namespace. The log says so once, so the claim gets no Warning.
	case result.Err != nil:
		c.events.Record(p.claim, provisioning.EventUnprotected(result.Err))
	}
	return provisioning.Recorded{Unprotected: result.State == operations.Unprotected}
}

// awaitRecord waits until the claim's new operation is recorded. If that fails, it waits for a sign of
// life of the API server instead. It returns the state Waiting if the attempt must start afresh.
func (c *Controller) awaitRecord(ctx context.Context, p *pass) operations.Status {
	start := time.Now()
	var lastWarning provisioning.Event
	warn := func(event provisioning.Event) {
		if lastWarning.Message == "" {
			// The delay is counted once as a failed attempt, although the attempt continues.
			c.metrics.countReason(c.metrics.attemptsFailed, p.claim, string(provisioning.ReasonNotRecorded))
		}
		if lastWarning != event {
			lastWarning = event
			c.events.Record(p.claim, event)
		}
	}
	record := recordOf(p.operation())
	delayed := func(err error) { warn(provisioning.EventNotRecorded(err)) }

	result := c.operations.Record(ctx, record, delayed)
	if !c.needsSignOfLife(result) {
		return result
	}

	wasAway := false
	c.apiProbe.await(ctx, start, func(err error) {
		wasAway = true
		warn(provisioning.EventAPIServerAway(err))
	})
	switch {
	case ctx.Err() != nil, time.Since(start) >= maxPlanAge:
		return operations.Status{State: operations.Waiting}
	case wasAway: // The Lease may have been written in the meantime.
		return c.operations.Record(ctx, record, delayed)
	}
	return result
}

// needsSignOfLife reports whether the record has failed in a way that may affect the PersistentVolume too.
func (c *Controller) needsSignOfLife(result operations.Status) bool {
	// These installations never have records, so a failure says nothing about the API server. A denial
	// after the Leases were read does, because the sidecar's bindings may have been deleted.
	neverGranted := errors.Is(result.Err, cluster.ErrNotGranted) && !c.operations.HasReadLeases()
	neverHasRecords := !c.writesRecords || neverGranted || errors.Is(result.Err, apierr.ErrNoPodNamespace)
	return result.State == operations.Unprotected && !neverHasRecords
}

// stopRecordWait ends the wait for the record of a claim that has got pv from another process.
func (c *Controller) stopRecordWait(claim types.UID, pv *corev1.PersistentVolume) {
	wait, _ := c.recordWaits.Load(claim)
	if cancel, ok := wait.(context.CancelFunc); ok && c.instance.EndsOperation(pv, c.informers.ClaimByUID(claim)) {
		cancel()
	}
}

// rewriteRecord updates the record of an operation before its call is repeated.
func (c *Controller) rewriteRecord(ctx context.Context, op provisioning.Operation) provisioning.Input {
	waitCtx, cancel := loop.UntilStop(ctx)
	defer cancel()

	switch state := c.operations.Rewrite(waitCtx, recordOf(op)).State; state {
	case operations.Recorded, operations.Unprotected:
		return provisioning.Recorded{Unprotected: state == operations.Unprotected}
	case operations.Waiting, operations.Recovered, operations.Lost, operations.Forgotten:
		// The record isn't written yet, another process has begun or taken over the operation, or an
		// administrator has ended the operation. The call must not be sent in any of these cases.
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

	// SameRequest ignores labels and third-party annotations, which could just as well change
	// during the call. If they counted, a controller that updates the claim faster than a Lease can
	// be written would keep the claim from ever getting a volume.
	return claimstate.SameRequest(before, after)
}
