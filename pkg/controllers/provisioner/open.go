package provisioner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodelocal"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// resumeRecovered makes the operation of an earlier process the state of its claim. pv has the name of its volume; nil
// for none.
func (c *Controller) resumeRecovered(ctx context.Context, p *pass, op operations.Operation, pv *corev1.PersistentVolume) {
	in := provisioning.Recovered{Plan: op.Plan(), Progress: op.Progress, Takeover: op.Takeover}
	claim := p.cached
	if claim != nil {
		in.Plan.Claim.ResourceVersion, in.Plan.Claim.CreationTimestamp = claim.ResourceVersion, claim.CreationTimestamp
	}
	p.claim = in.Plan.Claim
	if c.instance.EndsOperation(pv, claim) {
		in.PV = pv.Name
		p.handle = c.reader.HandleOf(pv)
		c.endForeignRecords(pv)
	}
	if in.PV != "" || !op.Progress.EndsAt.IsZero() {
		volumeLogger(ctx, op.VolumeName, p.handle).V(2).Info("The operation of an earlier process has saved its PersistentVolume")
		c.states.Recovered.Drop(op.Claim.UID) // before the step, which releases the source if no operation needs it
	} else {
		klog.FromContext(ctx).Info("Taking over an operation",
			"driver", op.Driver, "volume", op.VolumeName, "unattended", op.Progress.Unattended)
		defer c.states.Recovered.Drop(op.Claim.UID)
	}
	c.step(ctx, p, in)
}

// mustEnd returns the input for an operation that must not be continued, else nil.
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

// syncOpen continues an open operation as its claim wants it now.
func (c *Controller) syncOpen(ctx context.Context, p *pass, s provisioning.Uncertain) loop.Result {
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
		if end := c.sharing.EndOfOrphan(s.Operation); end != nil {
			klog.FromContext(ctx).Info("Ending an orphaned operation, because another PVC may use its directory",
				"volume", recorded.VolumeName())
			return c.step(ctx, p, end)
		}
		if end := c.endOnLostNode(ctx, s.Operation); end != nil {
			return c.step(ctx, p, end)
		}
		in.Changed = recorded.ClassChanged(class)
	case in.Standing == provisioning.WaitingForNode:
		return c.awaitNode(ctx, p, claim, class)
	// The driver has refused the request. After any other answer the name stays, or a volume that has it could leak.
	case s.Calls.LastInvalid && c.sharing.HasEarlierName(s.Plan):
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
			return loop.Requeue()
		}
	}
	if in.Err != nil {
		c.reportFailure(ctx, provisioning.Failed{Claim: claim, Err: in.Err})
	}
	return c.step(ctx, p, in)
}

// lostNodeGrace is how long an orphaned operation continues even if its node is gone. The node may
// register again, and some network storage has a topology that only looks local.
const lostNodeGrace = time.Hour

// endOnLostNode returns the input that ends an orphaned operation whose storage has gone with its
// node, or nil if the operation continues.
func (c *Controller) endOnLostNode(ctx context.Context, op provisioning.Operation) provisioning.Input {
	node, since := op.Plan.SelectedNode, op.Progress.OrphanedSince
	isOverdue := !since.IsZero() && time.Since(since) >= lostNodeGrace
	if !isOverdue || !nodelocal.IsSegmentOf(op.Plan.FirstTopology(), node) || c.reader.Topologies == nil {
		return nil
	}

	// The caches of the topology spare a request for each node that exists.
	_, err := c.reader.Topologies.Require(ctx, topology.Request{SelectedNode: node, Strict: true})
	if !errors.Is(err, topology.ErrNodeGone) {
		return nil
	}
	// That error also covers a node that has only lost its CSINode, as a Terminating one can.
	if _, err := c.client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		return nil
	}
	return provisioning.Abandoned{
		Reason: provisioning.ReportExpired,
		Cause:  fmt.Sprintf("the PVC has not needed it for an hour, and its node %q no longer exists", node),
	}
}

// replan reads what the living claim of an operation asks for now.
func (c *Controller) replan(
	ctx context.Context, recorded *provisioning.Plan, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) provisioning.Observed {
	where := provisioning.Placement{Node: volume.SelectedNode(claim), Outstanding: true}
	facts := c.reader.Facts(ctx, claim, class, where)
	in := provisioning.Replan(recorded, facts, c.settings)
	c.causes.Observe(facts, in.Err)
	return in
}

// withoutName returns a copy of the plan for which provisioning.Replan chooses the name.
func withoutName(plan *provisioning.Plan) *provisioning.Plan {
	unnamed := *plan
	unnamed.Request = provisioning.RequestWith(plan.Request, plan.Request.GetAccessibilityRequirements(), nil)
	unnamed.Request.Name = ""
	return &unnamed
}

// awaitNode keeps the open operation of a claim that waits for a node. In node deployment this node contends for it
// again.
func (c *Controller) awaitNode(
	ctx context.Context, p *pass, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) loop.Result {
	next := c.step(ctx, p, provisioning.Observed{Standing: provisioning.WaitingForNode})
	if c.ownership != nil && class != nil {
		if _, _, contend := c.ownership.Own(ctx, claim, class); contend != loop.Done() {
			return contend
		}
	}
	return next
}

// currentPV is currentClaim for a PersistentVolume.
func (c *Controller) currentPV(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	if c.cache.CaughtUp(cluster.PVs) {
		return c.cache.PV(name), nil
	}
	return c.reader.PV(ctx, name)
}

// prepareRetry gets everything ready for a further call of an open operation.
func (c *Controller) prepareRetry(ctx context.Context, p *pass, call provisioning.PrepareCall) provisioning.Input {
	op := p.operation()
	if op.Recovered {
		class := c.cache.Class(call.Plan.Class.Name)
		if cause := c.settings.SecretsChanged(call.Plan, class, p.cached, c.translator); cause != "" {
			trace.Fail(ctx, errors.New(cause))
			klog.FromContext(ctx).Info("Cannot resume the operation of an earlier process",
				"volume", call.Plan.VolumeName(), "reason", cause)
			c.metrics.attemptFailed(p.claim, provisioning.ReasonClassMissing)
			return provisioning.Stuck{Cause: cause}
		}
	}
	plan, err := c.withFullTopology(ctx, call.Plan)
	if err == nil {
		if !c.sourceLimiter.Acquire(ctx, p.claim, op) {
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
		return c.reportFailure(ctx, provisioning.Failed{Claim: p.claim, Err: err})
	}
	if call.Changed {
		c.claims.Forget(p.uid)
	}
	return provisioning.Retried{Plan: plan, Replaces: call.Replaces, Changed: call.Changed}
}

// withFullTopology returns the plan with its full topology requirement, if an earlier process has recorded a reduced
// one because of its size. After an error it returns the plan unchanged.
func (c *Controller) withFullTopology(ctx context.Context, plan *provisioning.Plan) (*provisioning.Plan, error) {
	if !plan.TopologyReduced || c.reader.Topologies == nil {
		return plan, nil
	}
	requirement, err := c.requireTopology(ctx, plan, provisioning.Placement{
		Node: plan.SelectedNode, Hint: plan.FirstTopology(), Outstanding: true,
	})
	if err != nil {
		err = outcome.With(outcome.Unchanged, fmt.Errorf("error generating accessibility requirements: %w", err))
		return plan, provisioning.WithReason(provisioning.ReasonTopology, err)
	}
	full := *plan
	full.Request, full.TopologyReduced = provisioning.RequestWith(plan.Request, requirement, nil), false
	return &full, nil
}

// requireTopology computes the topology requirement of a recovered plan. A Lease does not record allowedTopologies, so
// they are taken from the StorageClass if it still exists.
func (c *Controller) requireTopology(
	ctx context.Context, plan *provisioning.Plan, where provisioning.Placement,
) (*csi.TopologyRequirement, error) {
	class := plan.Class
	if current := c.reader.ServedClass(class.Name); current != nil {
		var err error
		if class, err = c.settings.TranslateClass(current, c.translator); err != nil {
			return nil, err
		}
	}
	return c.reader.Topologies.Require(ctx, c.settings.TopologyRequest(plan.Claim, class, where))
}
