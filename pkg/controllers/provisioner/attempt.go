package provisioner

import (
	"context"
	"errors"
	"fmt"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// attempt tries to provision a volume for a claim. It builds the plan, which is the CreateVolume
// request and the future PersistentVolume, and hands that plan to the state machine.
func (c *Controller) attempt(ctx context.Context, p *pass, class *storagev1.StorageClass) loop.Result {
	claim := p.claim
	ctx, span := c.claimSpan(ctx, spanProvision, p)
	defer span.End()

	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	facts, plan, err := c.plan(reading, claim, class)
	if reading.Err() != nil {
		return loop.Requeue() // A shutdown has canceled the reads. The next process repeats them.
	}
	c.causes.Observe(facts, err) // If an object is missing, this queues the claim when it appears.
	if err != nil {
		return c.planFailed(ctx, p, facts, err)
	}

	// The calls for one data source may be limited. The limiter queues the claim when it is its turn.
	p.awaitsTurn = !c.sourceLimiter.Acquire(ctx, claim, provisioning.Operation{})
	if p.awaitsTurn {
		return loop.Wait()
	}
	c.events.Record(claim, provisioning.EventProvisioning(claim))

	p.secret, err = c.prepare(ctx, plan, facts.Snapshot, false)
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
) (provisioning.Facts, *provisioning.Plan, error) {
	ctx, span := trace.Child(ctx, spanPlan)
	defer span.End()
	facts := c.reader.Facts(ctx, claim, class, provisioning.Placement{Node: volume.SelectedNode(claim)})
	plan, _, err := provisioning.MakePlan(facts, c.settings)
	span.Fail(err)
	return facts, plan, err
}

// errStopped means that a shutdown has canceled the attempt before the driver was called.
var errStopped = errors.New("the process is stopping")

// prepare reads the provisioner Secret and adds a finalizer to the data source, before the operation is
// recorded and the driver is called. asRead is the source snapshot if this attempt has read it, and
// otherwise nil. outstanding is true if an earlier call may have created the volume already.
//
// It returns errStopped if a shutdown cancels the requests of a worker. The requests of the
// shutdown tasks in stop.go are not canceled in that way.
func (c *Controller) prepare(
	ctx context.Context, plan *provisioning.Plan, asRead *snapv1.VolumeSnapshot, outstanding bool,
) (*corev1.Secret, error) {
	ctx, cancel := loop.UntilStop(ctx, 0)
	defer cancel()

	secret, err := c.readSecret(ctx, plan)
	// The Secret comes first, so that a claim without one doesn't block the deletion of its source.
	if err != nil {
		c.causes.AwaitSecret(plan, nil, err)
		err = provisioning.WithReason(provisioning.ReasonSecret, err)
	} else if err = c.sources.Protect(ctx, plan, asRead, outstanding); err != nil {
		err = provisioning.WithReason(provisioning.ReasonSource, err)
	}
	if err != nil && ctx.Err() != nil {
		return nil, errStopped
	}
	return secret, err
}

// readSecret returns the provisioner Secret for the plan's calls, or nil if the plan names none.
func (c *Controller) readSecret(ctx context.Context, plan *provisioning.Plan) (*corev1.Secret, error) {
	ref := plan.Secrets.Provisioner
	if ref == nil {
		return nil, nil //nolint:nilnil // The class names no Secret.
	}
	secret, err := cluster.GetSecret(ctx, c.client, ref.Namespace, ref.Name)
	if err != nil {
		return nil, fmt.Errorf("read provisioner secret %s in namespace %s: %w", ref.Name, ref.Namespace, err)
	}
	return secret, nil
}

// planFailed ends an attempt for which no request can be built.
func (c *Controller) planFailed(ctx context.Context, p *pass, facts provisioning.Facts, err error) loop.Result {
	if outcome.Of(err) != outcome.NotOurs {
		c.events.Record(p.claim, provisioning.EventProvisioning(p.claim))
		return c.fail(ctx, p, err)
	}

	// A volume populator handles this data source.
	trace.Fail(ctx, err)
	c.metrics.provisionFailed(p.claim)
	c.ignored(p.claim, provisioning.IgnoredPopulator)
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
func (c *Controller) noteFailure(ctx context.Context, in provisioning.Failed) provisioning.Failed {
	class := volume.ClassName(in.Claim)
	reason := provisioning.ReasonOf(in.Err)
	result := outcome.Of(in.Err)
	klog.FromContext(ctx).Error(in.Err, "Cannot provision the PVC",
		"class", class, "code", outcome.CodeName(in.Err), "reason", reason, "outcome", result.String())

	trace.Fail(ctx, in.Err)
	c.metrics.provisionFailed(in.Claim)
	c.attemptFailed(in.Claim, reason)
	if in.Call != nil || result == outcome.Failed || result == outcome.Reschedule {
		c.observer.CreateFailed(class)
	}
	return in
}
