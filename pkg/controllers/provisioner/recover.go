package provisioner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// resumeRecovered continues the operation of an earlier process. The operation ends if its PersistentVolume exists; otherwise it is outstanding
// until the driver answers. An error means that the PersistentVolume or the claim cannot be read, and nothing has changed.
func (w *worker) resumeRecovered(ctx context.Context, op operations.Operation) error {
	pv, err := w.cfg.Reader.PV(ctx, op.VolumeName)
	if err != nil {
		return err
	}
	claim, err := w.cfg.Reader.Claim(ctx, op.Claim.Namespace, op.Claim.Name, op.Claim.UID)
	if err != nil {
		return err
	}
	in := provisioning.Recovered{Plan: op.Plan()}
	if claim != nil {
		in.Plan.Claim.ResourceVersion, in.Plan.Claim.CreationTimestamp = claim.ResourceVersion, claim.CreationTimestamp
	}
	logger := klog.FromContext(ctx)
	if pv != nil && w.settings.IsVolumeOf(pv, op.Claim.UID, "", w.cfg.Reader.Translator) && !volume.DeletedWithoutVolume(pv) {
		logger.V(2).Info("The operation of an earlier process has ended, its PersistentVolume exists", "PV", klog.KObj(pv))
		in.PV = pv.Name
		w.recovered.drop(op.Claim.UID) // before the step, which releases the source if no operation needs it
	} else {
		logger.V(2).Info("Resuming the operation of an earlier process", "volume", op.VolumeName)
	}
	w.states.takeAttempt(op.Claim.UID).span.End() // of an operation of this process that is replaced
	w.step(ctx, in.Plan.Claim, in)
	w.recovered.drop(op.Claim.UID)
	return nil
}

// retry repeats the request of an outstanding operation. claim is nil if it does not exist. The operation continues without the claim, its class
// or its source: only an answer of the driver, an existing PersistentVolume or an administrator ends it.
func (w *worker) retry(ctx context.Context, s provisioning.Uncertain, claim *corev1.PersistentVolumeClaim) loop.Result {
	plan := s.Plan
	if pv := w.cfg.Reader.ProvisionedPV(plan.Claim); pv != nil && !volume.DeletedWithoutVolume(pv) {
		return w.step(ctx, plan.Claim, provisioning.PVExists{Name: pv.Name})
	}
	start := time.Now()
	ctx, span := w.claimSpan(ctx, spanProvision, plan.Claim)
	defer span.End()
	if err := w.operations.Check(ctx, plan.Claim.UID); err != nil {
		return w.checkFailed(ctx, plan, err)
	}
	if s.Recovered {
		if cause := w.settings.SecretsChanged(plan, w.cfg.Reader.Cache.Class(plan.Class.Name), claim, w.cfg.Reader.Translator); cause != "" {
			return w.stuck(ctx, plan, cause)
		}
		var err error
		if plan, err = w.withFullTopology(ctx, plan); err != nil {
			return w.fail(ctx, plan.Claim, err)
		}
	}
	if !w.acquireLimits(ctx, plan.Claim, s.Operation) {
		return loop.Wait()
	}
	w.cfg.Events.Record(plan.Claim, provisioning.EventProvisioning(plan.Claim))
	secret, err := w.prepare(ctx, plan, nil, true)
	switch {
	case errors.Is(err, errStopped):
		return loop.Requeue()
	case err != nil:
		return w.fail(ctx, plan.Claim, err)
	}
	w.states.putAttempt(plan.Claim.UID, &attempt{secret: secret, start: start, span: span})
	return w.step(ctx, plan.Claim, provisioning.Retried{Plan: plan})
}

// stuck reports that the operation of an earlier process must not be continued now, and why.
func (w *worker) stuck(ctx context.Context, plan *provisioning.Plan, cause string) loop.Result {
	trace.Fail(ctx, errors.New(cause))
	klog.FromContext(ctx).Info("Cannot resume the operation of an earlier process", "volume", plan.VolumeName(), "reason", cause)
	w.metrics.attemptFailed(plan.Claim, provisioning.ReasonClassMissing)
	return w.step(ctx, plan.Claim, provisioning.Stuck{Cause: cause})
}

// withFullTopology returns the plan with its full topology requirement, if an earlier process has recorded a reduced one because of its size.
// After an error it returns the plan unchanged.
func (v *volumes) withFullTopology(ctx context.Context, plan *provisioning.Plan) (*provisioning.Plan, error) {
	if !plan.TopologyReduced || v.cfg.Reader.Topologies == nil {
		return plan, nil
	}
	reduced := plan.Request.GetAccessibilityRequirements()
	var hint map[string]string
	if terms := slices.Concat(reduced.GetPreferred(), reduced.GetRequisite()); len(terms) > 0 {
		hint = terms[0].GetSegments()
	}
	requirement, err := v.requireTopology(ctx, plan, provisioning.Placement{Node: plan.SelectedNode, Hint: hint, Outstanding: true})
	if err != nil {
		err = outcome.With(outcome.Unchanged, fmt.Errorf("generate accessibility requirements: %w", err))
		return plan, provisioning.WithReason(provisioning.ReasonTopology, err)
	}
	full := *plan
	full.Request, _ = proto.Clone(plan.Request).(*csi.CreateVolumeRequest)
	full.Request.AccessibilityRequirements, full.TopologyReduced = requirement, false
	return &full, nil
}

// requireTopology computes the topology requirement of a recovered plan. A Lease does not record allowedTopologies, so they are taken from the
// StorageClass if it still exists.
func (v *volumes) requireTopology(ctx context.Context, plan *provisioning.Plan, where provisioning.Placement) (*csi.TopologyRequirement, error) {
	class := plan.Class
	if current := v.cfg.Reader.Cache.Class(class.Name); current != nil && current.UID == class.UID {
		var err error
		if class, err = v.settings.TranslateClass(current, v.cfg.Reader.Translator); err != nil {
			return nil, err
		}
	}
	return v.cfg.Reader.Topologies.Require(ctx, v.settings.TopologyRequest(plan.Claim, class, where))
}
