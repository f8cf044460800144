package provisioner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// errStopped means that a stop has canceled the attempt before the driver was called.
var errStopped = errors.New("the process is stopping")

// prepare reads the secret and adds the finalizer to the source, before the operation is recorded and the driver is
// called. asRead is the source snapshot if this attempt has read it, otherwise nil. outstanding is true if the volume
// may exist already. The error is errStopped if a stop cancels the requests of a worker. The requests of the tasks of a
// stop are not canceled.
func (c *Controller) prepare(
	ctx context.Context, plan *provisioning.Plan, asRead *snapv1.VolumeSnapshot, outstanding bool,
) (*corev1.Secret, error) {
	ctx, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	secret, err := c.readSecret(ctx, plan)
	// The secret comes first, so that a claim without one does not hold its source.
	if err != nil {
		err = provisioning.WithReason(provisioning.ReasonSecret, err)
	} else if err = c.sources.Protect(ctx, plan, asRead, outstanding); err != nil {
		err = provisioning.WithReason(provisioning.ReasonSource, err)
	}
	if err != nil && ctx.Err() != nil {
		return nil, errStopped
	}
	return secret, err
}

// readSecret returns the secret for the calls, nil if the plan has none.
func (c *Controller) readSecret(ctx context.Context, plan *provisioning.Plan) (*corev1.Secret, error) {
	ref := plan.Secrets.Provisioner
	if ref == nil {
		return nil, nil //nolint:nilnil // there is none
	}
	secret, err := cluster.GetSecret(ctx, c.client, ref.Namespace, ref.Name)
	if err != nil {
		return nil, fmt.Errorf("read provisioner secret %s in namespace %s: %w", ref.Name, ref.Namespace, err)
	}
	return secret, nil
}

// createVolume calls the driver for the operation of the claim.
func (c *Controller) createVolume(ctx context.Context, p *pass) provisioning.Input {
	claim, op := p.claim, p.operation()
	var secretVersion string
	if p.secret != nil {
		secretVersion = p.secret.ResourceVersion
	}

	result := c.callCreate(c.withMigrated(ctx, op.Plan.Translated), p)
	switch in := result.(type) {
	case provisioning.Created:
		c.metrics.provisioned(claim, time.Since(p.start))
		c.observer.VolumeCreated(in.PV.Spec.StorageClassName, in.PV.Spec.NodeAffinity)
	case provisioning.Failed:
		if in.Call == nil && op.Recorded && errors.Is(in.Err, outcome.ErrPostponed) {
			return provisioning.Withdrawn{} // the leader lease is lost, and the next leader has the record
		}
		in.Claim, in.Deleted, in.SecretVersion = claim, provisioning.IsOrphaned(p.cached), secretVersion
		return c.reportFailure(ctx, in)
	case provisioning.VolumeInUse:
		c.reportFailure(ctx, provisioning.Failed{Claim: claim, Err: provisioning.WithReason(provisioning.ReasonBadVolume, in.Err)})
		in.SecretVersion = secretVersion
		return in
	}
	return result
}

// reportFailure logs and counts a failed attempt. It returns its input.
func (c *Controller) reportFailure(ctx context.Context, in provisioning.Failed) provisioning.Failed {
	class, reason, result := volume.ClassName(in.Claim), provisioning.ReasonOf(in.Err), outcome.Of(in.Err)
	klog.FromContext(ctx).Error(in.Err, "Cannot provision the PVC",
		"class", class, "code", outcome.CodeName(in.Err), "reason", reason, "outcome", result.String())
	trace.Fail(ctx, in.Err)
	c.metrics.provisionFailed(in.Claim)
	c.metrics.attemptFailed(in.Claim, reason)
	if in.Call != nil || result == outcome.Failed || result == outcome.Reschedule {
		c.observer.CreateFailed(class)
	}
	return in
}

// callCreate calls CreateVolume with the request of the plan. It returns Created, Failed, or the input for a volume that is
// unusable and kept.
func (c *Controller) callCreate(ctx context.Context, p *pass) provisioning.Input {
	var failed provisioning.Failed
	op, secrets := p.operation(), cluster.SecretValues(p.secret)
	plan := op.Plan
	requirement, err := c.encoder.Compact(plan.Request.GetAccessibilityRequirements())
	if err != nil {
		failed.Err = fmt.Errorf("encode accessibility requirements: %w", err)
		return failed
	}
	start := time.Now()
	resp, err := c.driver.CreateVolume(ctx, provisioning.RequestWith(plan.Request, requirement, secrets))
	c.readClaim(p)
	known, classified := errors.AsType[*outcome.Error](err)
	if classified && known.Outcome == outcome.Unchanged { // not sent
		failed.Err = err
		return failed
	}
	loop.ObserveCall(ctx, err)
	failed.Call = &provisioning.Call{
		Start: start, Outcome: outcome.OfCreate(err, plan.Reschedulable), Code: outcome.Code(err),
		MayBeRunning: outcome.MayBeRunning(err), CutOff: classified && known.CutOff,
	}
	if err != nil {
		failed.Err = c.withSourcePlace(plan, failed.Call.Outcome, err)
		failed.Call.Outcome = outcome.Of(failed.Err)
		return failed
	}
	p.handle = resp.GetVolume().GetVolumeId()
	if failed.Err = c.sharing.CheckNotDeleted(plan, p.handle); failed.Err != nil {
		failed.Call.Outcome = outcome.Of(failed.Err)
		return failed
	}
	pv, unusable, err := c.settings.NewPV(plan, resp, c.translator)
	switch {
	case unusable != "":
		return c.cleanUpUnusable(ctx, p, *failed.Call, err)
	case err != nil:
		return badVolume(*failed.Call, err)
	}
	c.warnIfUnreachable(p, pv, resp.GetVolume().GetAccessibleTopology())
	return provisioning.Created{PV: pv, Handle: p.handle}
}

// badVolume returns the input for a call that has succeeded without a usable volume.
func badVolume(call provisioning.Call, err error) provisioning.Failed {
	call.Outcome = outcome.Of(err)
	call.MayBeRunning = call.Outcome == outcome.Background // The volume still exists.
	return provisioning.Failed{Call: &call, Err: provisioning.WithReason(provisioning.ReasonBadVolume, err)}
}

// warnIfUnreachable tells a living claim that no node can reach its new volume. That is saved all the same: some
// drivers always put a copy beside its source, and would do so again.
func (c *Controller) warnIfUnreachable(p *pass, pv *corev1.PersistentVolume, accessible []*csi.Topology) {
	if c.reader.Unreachable(accessible) && !p.operation().Plan.ChosenByClass(accessible) && !provisioning.IsOrphaned(p.cached) {
		c.events.Record(p.cached, provisioning.EventUnreachable(pv, accessible))
	}
}

// unsetNode removes the annotation for the selected node from the claim, so that the scheduler selects a node again. It
// does nothing if another node is selected already.
func (c *Controller) unsetNode(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, node string,
) provisioning.Input {
	if c.contender != nil {
		c.contender.GaveBack(claim.UID)
	}
	var removed bool
	name := types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
	_, err := cluster.UpdateClaim(ctx, c.client, name, claim.UID, func(live *corev1.PersistentVolumeClaim) bool {
		removed = live.Annotations[wellknown.AnnSelectedNode] == node
		if removed {
			delete(live.Annotations, wellknown.AnnSelectedNode)
		}
		return removed
	})
	if err != nil {
		klog.FromContext(ctx).Error(err, "Cannot remove the selected node from the PVC, trying again with the same node",
			"node", node)
		removed = false
	} else {
		klog.FromContext(ctx).V(2).Info("Requested another node from the scheduler", "node", node, "removed", removed)
	}
	if removed {
		c.givenBack.add(claim.UID, node)
	}
	return provisioning.NodeUnset{Removed: removed}
}

// withSourcePlace returns the driver's error with its outcome, and with the place of the source if the selected node
// cannot reach that. Where the nodes contend for the claim, this one then gives it back after a final error: nobody
// else would take it away, and the node of the source may have returned.
func (c *Controller) withSourcePlace(plan *provisioning.Plan, result outcome.Outcome, err error) error {
	final := result == outcome.Failed || result == outcome.Reschedule
	contended := c.contender != nil && c.contender.Contends(plan.Class)
	if !final || !contended || !plan.SourcePlace.OutOfReach {
		return outcome.With(result, plan.WithSourceNote(err))
	}
	return outcome.With(outcome.Reschedule, fmt.Errorf(
		"%w; the data source %s %s/%s is %s, which node %q cannot reach: the PVC is given back, so that the node of the source can try first",
		err, plan.Source.KindName, plan.Source.Namespace, plan.Source.Name, plan.SourcePlace.Where, plan.SelectedNode))
}
