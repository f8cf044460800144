package provisioner

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/history"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/sources"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// retryCreate continues an open operation. An operation is open if an earlier CreateVolume call has
// ended without a final answer, so the volume may exist. retryCreate reads the current claim,
// PersistentVolume and class. The state machine then decides whether to repeat the recorded
// request, send a new request, or give up.
func (c *Controller) retryCreate(ctx context.Context, p *pass, state provisioning.Uncertain) loop.Result {
	recordedPlan := state.Plan
	if input := c.forcedEnd(ctx, p); input != nil {
		return c.step(ctx, p, input)
	}

	claim, claimErr := c.currentClaim(ctx, p)
	pv, pvErr := c.currentPV(ctx, recordedPlan.VolumeName())
	if err := errors.Join(claimErr, pvErr); err != nil {
		klog.FromContext(ctx).Error(err, "Cannot continue the operation, trying again",
			"volume", recordedPlan.VolumeName())
		return loop.Requeue()
	}
	if c.instance.EndsOperation(pv, claim) { // The volume already has its PersistentVolume.
		c.endForeignRecords(pv)
		return c.step(ctx, p, provisioning.PVExists{Name: pv.Name})
	}

	// The PersistentVolume may be missing because a user has removed it, and has kept its volume.
	answer := c.askHistory(ctx, state.Operation, claim)
	switch answer {
	case history.Pending:
		return loop.Wait()
	case history.Existed:
		return c.endOutdated(ctx, p)
	case history.Never, history.Lost: // The operation continues.
	}

	// The standing says whether the claim still needs the volume (Living), no longer needs it
	// (Orphaned), or is waiting for a node.
	class := c.reader.ServedClass(recordedPlan.Class.Name)
	input := provisioning.Observed{Standing: provisioning.StandingOf(recordedPlan, claim, class, c.node)}
	input.HistoryLost = answer == history.Lost
	switch {
	case input.Standing == provisioning.Orphaned:
		if end := c.endOfOrphan(ctx, state.Operation); end != nil {
			return c.step(ctx, p, end)
		}
		input.Changed = recordedPlan.ClassChanged(class)
	case input.Standing == provisioning.WaitingForNode:
		return c.awaitNode(ctx, p, claim, class)
	case c.lacksOnlyClass(p, class):
		input.Err = missingClass(recordedPlan)
	case state.Calls.LastInvalid && c.sharing.HasEarlierName(state.Plan):
		// The driver has rejected the request as invalid, so the volume may get the name that the
		// current flags produce. After any other answer the name must stay, or a volume could leak.
		recordedPlan = withoutName(recordedPlan)
	default:
		if blocked, next := c.pauses.StillBlocked(ctx, state.Blocked, claim, class); blocked {
			return next
		}
	}

	ctx, span := c.claimSpan(ctx, spanProvision, p)
	defer span.End()
	if input.Standing == provisioning.Living && class != nil {
		readCtx, cancel := loop.UntilStop(ctx)
		defer cancel()
		input = c.replan(readCtx, recordedPlan, claim, class)
		if readCtx.Err() != nil {
			return loop.Requeue() // A shutdown has canceled the reads.
		}
	}

	if input.Err != nil {
		c.noteFailure(ctx, provisioning.Failed{Claim: claim, Err: input.Err})
	}
	return c.step(ctx, p, input.WithClass(class))
}

// lacksOnlyClass reports whether the class is missing, unless prepareRetry holds the call anyway for
// the Secrets that the class has named. Its event also says how to end the operation.
func (c *Controller) lacksOnlyClass(p *pass, class *storagev1.StorageClass) bool {
	return class == nil && c.secretsChanged(p, p.operation().Plan) == ""
}

// missingClass returns the error that holds back the calls for a living claim. An administrator may have
// deleted the class because it names existing storage, which the claim would get and later erase.
func missingClass(plan *provisioning.Plan) error {
	err := outcome.With(outcome.Unchanged, errors.New(plan.WithoutClass()))
	return provisioning.WithReason(provisioning.ReasonClassMissing, err)
}

// endOfOrphan returns the input that ends an orphaned operation early, or nil if its request is
// repeated. An operation is orphaned if its claim is deleted or bound to another volume.
func (c *Controller) endOfOrphan(ctx context.Context, op provisioning.Operation) provisioning.Input {
	if end := c.sharing.EndOfOrphan(op); end != nil {
		klog.FromContext(ctx).Info("Ending an orphaned operation, because its request can select existing data",
			"volume", op.Plan.VolumeName())
		return end
	}
	return c.endOnLostNode(ctx, op)
}

// replan plans the request of an open operation again, from the current claim and class.
func (c *Controller) replan(
	ctx context.Context, recorded *provisioning.Plan, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) provisioning.Observed {
	where := provisioning.Placement{Node: volume.SelectedNode(claim), Outstanding: true}
	facts := c.reader.Facts(ctx, claim, class, where)
	input := provisioning.Replan(recorded, facts, c.settings)
	c.causes.Observe(facts, input.Err)
	return input
}

// withoutName returns a copy of the plan without a volume name, which provisioning.Replan then chooses.
func withoutName(plan *provisioning.Plan) *provisioning.Plan {
	unnamed := *plan
	unnamed.Request = provisioning.RequestWith(plan.Request, plan.Request.GetAccessibilityRequirements(), nil)
	unnamed.Request.Name = ""
	return &unnamed
}

// prepareRetry reads the Secret and protects the data source before a further call of an open
// operation. If the call has to wait, prepareRetry returns nil and sets p.next.
func (c *Controller) prepareRetry(ctx context.Context, p *pass, call provisioning.PrepareCall) provisioning.Input {
	op := p.operation()
	if cause := c.secretsChanged(p, call.Plan); cause != "" {
		trace.Fail(ctx, errors.New(cause))
		klog.FromContext(ctx).Info("Cannot resume the operation of an earlier process",
			"volume", call.Plan.VolumeName(), "reason", cause)
		c.attemptFailed(p.claim, provisioning.ReasonClassMissing)
		return provisioning.Stuck{Cause: cause}
	}

	plan, err := c.withFullTopology(ctx, call.Plan)
	if err == nil {
		p.awaitsTurn = !c.sourceLimiter.Acquire(ctx, p.claim, op)
		if p.awaitsTurn {
			p.next = loop.Wait()
			return nil
		}
		c.events.Record(p.claim, provisioning.EventProvisioning(p.claim))
		err = c.prepare(ctx, p, plan, sources.Call{VolumeMayExist: true})
	}

	switch {
	case errors.Is(err, errStopped):
		p.next = loop.Requeue()
		return nil
	case err != nil:
		return c.noteFailure(ctx, provisioning.Failed{Claim: p.claim, Err: err})
	}

	if call.Changed {
		c.claimQueue.Forget(p.uid) // A changed request starts with the shortest backoff.
	}
	return provisioning.Retried{Plan: plan, Replaces: call.Replaces, Changed: call.Changed}
}

// secretsChanged returns why the plan's Secrets must not be used, or "". A plan from an earlier process
// was read from a Lease, which others may be able to write, so the StorageClass must still name them.
func (c *Controller) secretsChanged(p *pass, plan *provisioning.Plan) string {
	if !p.operation().Recovered {
		return ""
	}
	return c.settings.SecretsChanged(plan, c.cache.Class(plan.Class.Name), p.cachedClaim, c.translator)
}

// forcedEnd returns the input that ends an operation which this process must not continue.
// It returns nil if the operation may continue.
func (c *Controller) forcedEnd(ctx context.Context, p *pass) provisioning.Input {
	plan := p.operation().Plan
	logger := volumeLogger(ctx, plan.VolumeName(), p.handle)
	switch err := c.operations.Stopped(plan.Claim.UID); {
	case errors.Is(err, operations.ErrForgotten):
		logger.Info("An administrator has ended the operation, its volume is no longer managed",
			"driver", c.settings.Driver, "volume", plan.VolumeName())
		return provisioning.OperationEnded{ByAdministrator: true}
	case err != nil:
		logger.Info("Another process has taken over the operation", "volume", plan.VolumeName())
		return provisioning.OperationEnded{}
	case c.states.IsSurplus(plan.Claim.UID):
		cause := fmt.Sprintf("it is the oldest of more than %d operations without a PVC", claimstate.ManyOrphans)
		return provisioning.Abandoned{Reason: provisioning.ReportExpired, Cause: cause}
	}
	return nil
}
