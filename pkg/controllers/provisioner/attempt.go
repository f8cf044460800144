package provisioner

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/sources"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// attempt tries to provision a volume for a claim. It builds the plan, which is the CreateVolume
// request and the future PersistentVolume, and hands that plan to the state machine.
func (c *Controller) attempt(ctx context.Context, p *pass, class *storagev1.StorageClass) loop.Result {
	claim := p.claim
	ctx, span := c.claimSpan(ctx, spanProvision, p)
	defer span.End()

	readCtx, cancel := loop.UntilStop(ctx)
	defer cancel()
	facts, plan, err := c.plan(readCtx, claim, class)
	if readCtx.Err() != nil {
		return loop.Requeue() // A shutdown has canceled the reads. The next process repeats them.
	}

	c.causes.Observe(facts, err) // If an object is missing, this queues the claim when it appears.
	if err != nil {
		return c.planFailed(ctx, p, facts, err)
	}

	// The concurrent calls for one data source may be limited. If the claim must wait, the limiter
	// queues it when its turn comes.
	var noCallsYet provisioning.Operation
	p.awaitsTurn = !c.sourceLimiter.Acquire(ctx, claim, noCallsYet)
	if p.awaitsTurn {
		return loop.Wait()
	}
	c.events.Record(claim, provisioning.EventProvisioning(claim))

	err = c.prepare(ctx, p, plan, sources.Call{JustRead: facts.Snapshot})
	switch {
	case errors.Is(err, errStopped):
		return loop.Requeue()
	case err != nil:
		return c.fail(ctx, p, err)
	}
	return c.step(ctx, p, provisioning.Planned{Plan: plan})
}

// plan reads the objects that the request depends on, and builds the plan. It has no side effects.
func (c *Controller) plan(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (provisioning.PlanFacts, *provisioning.Plan, error) {
	ctx, span := trace.Child(ctx, spanPlan)
	defer span.End()
	facts := c.reader.Facts(ctx, claim, class, provisioning.Placement{Node: volume.SelectedNode(claim)})
	plan, _, err := provisioning.MakePlan(facts, c.settings)
	span.Fail(err)
	return facts, plan, err
}

// errStopped means that a shutdown has canceled the attempt before the driver was called.
var errStopped = errors.New("the process is stopping")

// prepare puts the provisioner Secret into p and adds a finalizer to the data source, before the operation
// is recorded and the driver is called.
//
// If a shutdown cancels a worker's API requests, prepare returns errStopped. The shutdown tasks in
// stop.go call prepare too, but the shutdown doesn't cancel their requests.
func (c *Controller) prepare(ctx context.Context, p *pass, plan *provisioning.Plan, call sources.Call) (err error) {
	ctx, cancel := loop.UntilStop(ctx)
	defer cancel()

	// The Secret comes first, so that a claim without one doesn't block the deletion of its source.
	p.secret, p.reusesSecret, err = c.readSecret(ctx, plan, p.operation().NeedsLatestSecret())
	if err != nil {
		c.causes.AwaitSecret(plan, nil, err) // This may queue the claim when the Secret appears.
		err = provisioning.WithReason(provisioning.ReasonSecret, err)
	} else if err = c.sources.Protect(ctx, plan, call); err != nil {
		err = provisioning.WithReason(provisioning.ReasonSource, err)
	}
	if err != nil && ctx.Err() != nil {
		return errStopped
	}
	return err
}

// readSecret returns the provisioner Secret for the plan's calls, or nil if the plan names none. If
// latest is set, it prefers the API server to the cache. reused means that it wasn't read for this call.
func (c *Controller) readSecret(
	ctx context.Context, plan *provisioning.Plan, latest bool,
) (secret *corev1.Secret, reused bool, err error) {
	ref := plan.Secrets.Provisioner
	if ref == nil {
		return nil, false, nil
	}
	get := c.reader.Secrets.Get
	if latest {
		get = c.reader.Secrets.GetLatest
	}
	if secret, reused, err = get(ctx, c.client, ref); err != nil {
		return nil, false, fmt.Errorf("read provisioner secret %s in namespace %s: %w", ref.Name, ref.Namespace, err)
	}
	return secret, reused, nil
}

// planFailed ends an attempt for which no request can be built.
func (c *Controller) planFailed(ctx context.Context, p *pass, facts provisioning.PlanFacts, err error) loop.Result {
	if outcome.Of(err) != outcome.NotOurs {
		c.events.Record(p.claim, provisioning.EventProvisioning(p.claim))
		return c.fail(ctx, p, err)
	}

	// The outcome NotOurs means that a volume populator handles the claim's data source.
	trace.Fail(ctx, err)
	c.metrics.provisionFailed(p.claim)
	c.noteIgnored(p.claim, provisioning.IgnoredPopulator)
	return c.step(ctx, p, provisioning.Ignored{
		Claim:  p.claim,
		Source: &provisioning.PopulatorSource{Kind: facts.Source.KindName, Name: facts.Source.Name},
	})
}

// fail logs and counts an attempt that failed before the driver was called, and then calls step.
func (c *Controller) fail(ctx context.Context, p *pass, err error) loop.Result {
	return c.step(ctx, p, c.noteFailure(ctx, provisioning.Failed{Claim: p.claim, Err: err}))
}

// noteFailure logs and counts a failed attempt, and returns the input unchanged.
func (c *Controller) noteFailure(ctx context.Context, input provisioning.Failed) provisioning.Failed {
	class := volume.ClassName(input.Claim)
	reason := provisioning.ReasonOf(input.Err)
	result := outcome.Of(input.Err)
	klog.FromContext(ctx).Error(input.Err, "Cannot provision the PVC",
		"class", class, "code", outcome.CodeName(input.Err), "reason", reason, "outcome", result.String())

	trace.Fail(ctx, input.Err)
	c.metrics.provisionFailed(input.Claim)
	c.attemptFailed(input.Claim, reason)

	if input.Call != nil || result == outcome.Failed || result == outcome.Reschedule {
		c.observer.CreateFailed(class)
	}
	return input
}
