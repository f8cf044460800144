package provisioner

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// retryCreate continues an open operation: an earlier CreateVolume call has ended without a final
// answer, so the volume may exist. It reads the current claim, PersistentVolume and class, from which
// the state machine decides whether to repeat the recorded request, send a new one, or give up.
func (c *Controller) retryCreate(ctx context.Context, p *pass, s provisioning.Uncertain) loop.Result {
	recorded := s.Plan
	if in := c.mustEnd(ctx, p); in != nil {
		return c.step(ctx, p, in)
	}

	claim, claimErr := c.currentClaim(ctx, p)
	pv, pvErr := c.currentPV(ctx, recorded.VolumeName())
	if err := errors.Join(claimErr, pvErr); err != nil {
		klog.FromContext(ctx).Error(err, "Cannot continue the operation, trying again", "volume", recorded.VolumeName())
		return loop.Requeue()
	}
	if c.instance.EndsOperation(pv, claim) {
		c.endForeignRecords(pv)
		return c.step(ctx, p, provisioning.PVExists{Name: pv.Name})
	}

	class := c.reader.ServedClass(recorded.Class.Name)
	in := provisioning.Observed{Standing: provisioning.StandingOf(recorded, claim, class, c.node)}
	switch {
	case in.Standing == provisioning.Orphaned:
		if end := c.endOfOrphan(ctx, s.Operation); end != nil {
			return c.step(ctx, p, end)
		}
		in.Changed = recorded.ClassChanged(class)
	case in.Standing == provisioning.WaitingForNode:
		return c.awaitNode(ctx, p, claim, class)
	case s.Calls.LastInvalid && c.sharing.HasEarlierName(s.Plan):
		// The driver has rejected the request, so the volume may get the name that the current flags
		// produce. After any other answer the name must stay, or a volume with that name could leak.
		recorded = withoutName(recorded)
	default:
		if blocked, next := c.pauses.StillBlocked(ctx, s.Blocked, claim, class); blocked {
			return next
		}
	}

	ctx, span := c.claimSpan(ctx, spanProvision, p)
	defer span.End()
	if in.Standing == provisioning.Living && class != nil {
		reading, cancel := loop.UntilStop(ctx, 0)
		defer cancel()
		in = c.replan(reading, recorded, claim, class)
		if reading.Err() != nil {
			return loop.Requeue() // A shutdown has canceled the reads.
		}
	}
	if in.Err != nil {
		c.noteFailure(ctx, provisioning.Failed{Claim: claim, Err: in.Err})
	}
	return c.step(ctx, p, in)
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
	in := provisioning.Replan(recorded, facts, c.settings)
	c.causes.Observe(facts, in.Err)
	return in
}

// withoutName returns a copy of the plan without a volume name, which provisioning.Replan then chooses.
func withoutName(plan *provisioning.Plan) *provisioning.Plan {
	unnamed := *plan
	unnamed.Request = provisioning.RequestWith(plan.Request, plan.Request.GetAccessibilityRequirements(), nil)
	unnamed.Request.Name = ""
	return &unnamed
}

// prepareRetry reads the Secret and protects the data source for a further call of an open
// operation. If the call has to wait, it returns nil and sets p.next.
func (c *Controller) prepareRetry(ctx context.Context, p *pass, call provisioning.PrepareCall) provisioning.Input {
	op := p.operation()
	if op.Recovered {
		class := c.cache.Class(call.Plan.Class.Name)
		if cause := c.settings.SecretsChanged(call.Plan, class, p.cached, c.translator); cause != "" {
			trace.Fail(ctx, errors.New(cause))
			klog.FromContext(ctx).Info("Cannot resume the operation of an earlier process",
				"volume", call.Plan.VolumeName(), "reason", cause)
			c.attemptFailed(p.claim, provisioning.ReasonClassMissing)
			return provisioning.Stuck{Cause: cause}
		}
	}

	plan, err := c.withFullTopology(ctx, call.Plan)
	if err == nil {
		p.awaitsTurn = !c.sourceLimiter.Acquire(ctx, p.claim, op)
		if p.awaitsTurn {
			p.next = loop.Wait()
			return nil
		}
		c.events.Record(p.claim, provisioning.EventProvisioning(p.claim))
		p.secret, err = c.prepare(ctx, plan, nil, true)
	}
	switch {
	case errors.Is(err, errStopped):
		p.next = loop.Requeue()
		return nil
	case err != nil:
		return c.noteFailure(ctx, provisioning.Failed{Claim: p.claim, Err: err})
	}

	if call.Changed {
		c.claims.Forget(p.uid) // A changed request starts with the shortest backoff.
	}
	return provisioning.Retried{Plan: plan, Replaces: call.Replaces, Changed: call.Changed}
}

// mustEnd returns the input that ends an operation if this process must not continue it, or else nil.
func (c *Controller) mustEnd(ctx context.Context, p *pass) provisioning.Input {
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
