package provisioner

import (
	"context"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// readyTimeout limits how long the first claim waits for the Leases of earlier processes to be read.
const readyTimeout = 5 * time.Second

// awaitRecovered waits for the recovered operations, which are the unfinished CreateVolume calls that
// earlier processes have recorded. They should resume before new ones from the same data source begin.
func (c *Controller) awaitRecovered(ctx context.Context) {
	if c.recording {
		ctx, cancel := context.WithTimeout(ctx, readyTimeout)
		defer cancel()
		c.operations.Ready(ctx)
	}
}

// resumeIfRecovered resumes the operation that an earlier process has left for the claim, if there
// is one. It logs any error that it returns.
func (c *Controller) resumeIfRecovered(ctx context.Context, p *pass) error {
	op, found := c.states.Recovered.Get(p.uid)
	if !found || provisioning.Outstanding(p.state) {
		return nil
	}

	ctx = withClaim(ctx, klog.KRef(op.Claim.Namespace, op.Claim.Name))
	pv, err := c.currentPV(ctx, op.VolumeName)
	if err != nil {
		klog.FromContext(ctx).Error(err, "Cannot resume the operation of an earlier process, trying again",
			"volume", op.VolumeName)
		return err
	}
	c.resumeRecovered(ctx, p, op, pv)
	return nil
}

// resumeRecovered turns the operation of an earlier process into the state of its claim. pv is the
// PersistentVolume with the name of the operation's volume, or nil if there is none.
func (c *Controller) resumeRecovered(ctx context.Context, p *pass, op operations.Operation, pv *corev1.PersistentVolume) {
	in := provisioning.Recovered{Plan: op.Plan(), Progress: op.Progress, Takeover: op.Takeover}
	claim := p.cached
	if claim != nil {
		in.Plan.Claim.ResourceVersion = claim.ResourceVersion
		in.Plan.Claim.CreationTimestamp = claim.CreationTimestamp
	}
	p.claim = in.Plan.Claim

	if c.instance.EndsOperation(pv, claim) {
		in.PV = pv.Name
		p.handle = c.reader.HandleOf(pv)
		c.endForeignRecords(pv)
	}

	if in.PV != "" || !op.Progress.EndsAt.IsZero() {
		volumeLogger(ctx, op.VolumeName, p.handle).V(2).Info(
			"The operation of an earlier process has saved its PersistentVolume")
		// Drop it before the step, which releases the data source only if no operation needs it.
		c.states.Recovered.Drop(op.Claim.UID)
	} else {
		klog.FromContext(ctx).Info("Taking over an operation",
			"driver", op.Driver, "volume", op.VolumeName, "unattended", op.Progress.Unattended)
		// Drop it after the step, so that other controllers can see the operation at all times.
		defer c.states.Recovered.Drop(op.Claim.UID)
	}
	c.step(ctx, p, in)
}

// withFullTopology returns the plan with its full topology requirement, if an earlier process has
// recorded only a part of it because of its size. After an error, it returns the plan unchanged.
func (c *Controller) withFullTopology(ctx context.Context, plan *provisioning.Plan) (*provisioning.Plan, error) {
	if !plan.TopologyReduced || c.reader.Topologies == nil {
		return plan, nil
	}

	requirement, err := c.requireTopology(ctx, plan, provisioning.Placement{
		Node:        plan.SelectedNode,
		Hint:        plan.FirstTopology(),
		Outstanding: true,
	})
	if err != nil {
		err = outcome.With(outcome.Unchanged, fmt.Errorf("error generating accessibility requirements: %w", err))
		return plan, provisioning.WithReason(provisioning.ReasonTopology, err)
	}

	full := *plan
	full.Request = provisioning.RequestWith(plan.Request, requirement, nil)
	full.TopologyReduced = false
	return &full, nil
}

// requireTopology computes the topology requirement of a recovered plan. A Lease doesn't record
// allowedTopologies, so they are taken from the StorageClass if it still exists.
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

// operationListener queues claims when their operations change.
type operationListener struct{ c *Controller }

// Changed implements operations.Listener.
func (l operationListener) Changed(claim types.UID) {
	l.c.claims.Add(claim)
	for _, changed := range l.c.operationChanged {
		changed(claim)
	}
}

// Recovered implements operations.Listener.
func (l operationListener) Recovered(op operations.Operation) {
	l.c.states.Recovered.Put(op)
	l.c.sourceLimiter.MarkBusy(op.Plan().Claim)
	l.c.claims.Add(op.Claim.UID)
}

// Reported implements operations.Listener.
func (l operationListener) Reported(lease *coordinationv1.Lease, reason error) {
	l.c.leaseEvents.Eventf(lease, corev1.EventTypeWarning, "OperationNotReplayed",
		"Driver %s does not continue the CreateVolume operation in this Lease: %v. "+
			"A Lease that was restored from a backup may describe another cluster's volume. Look for its volume in the storage system, "+
			"and delete it unless a PersistentVolume has it or somebody needs its data. Then delete the Lease",
		l.c.settings.Driver, reason)
}

// endForeignRecords ends the operations that other processes have recorded for the volume of pv.
func (c *Controller) endForeignRecords(pv *corev1.PersistentVolume) {
	if c.instance.Owns(pv) {
		c.operations.VolumeSaved(pv.Name)
	}
}
