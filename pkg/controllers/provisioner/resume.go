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

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// readyTimeout limits how long the first claim waits for the Leases of earlier processes to be read.
const readyTimeout = 5 * time.Second

// awaitRecovered waits until the recovered operations have been read. These are the unfinished
// CreateVolume operations that earlier processes have recorded in Leases. They should resume before
// a new operation from the same data source begins.
func (c *Controller) awaitRecovered(ctx context.Context) {
	if c.writesRecords {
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
		return nil // There is nothing to resume, or this process has an operation for the claim already.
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
	input := provisioning.Recovered{Plan: op.Plan(), Progress: op.Progress, Takeover: op.Takeover}
	claim := p.cachedClaim
	if claim != nil {
		input.Plan.Claim.ResourceVersion = claim.ResourceVersion
		input.Plan.Claim.CreationTimestamp = claim.CreationTimestamp
	}
	p.claim = input.Plan.Claim

	if c.instance.EndsOperation(pv, claim) { // The volume already has its PersistentVolume.
		input.PV = pv.Name
		p.handle = c.reader.HandleOf(pv)
		c.endForeignRecords(pv)
	}

	// The operation has finished if its PersistentVolume exists, or if its record has an end time.
	if input.PV != "" || !op.Progress.EndsAt.IsZero() {
		volumeLogger(ctx, op.VolumeName, p.handle).V(2).Info(
			"The operation of an earlier process has saved its PersistentVolume")
		// Drop the operation first, because step releases only a data source that no operation needs.
		c.states.Recovered.Drop(op.Claim.UID)
	} else {
		klog.FromContext(ctx).Info("Taking over an operation",
			"driver", op.Driver, "volume", op.VolumeName, "unattended", op.Progress.Unattended)
		// Drop the operation only after step, so that other controllers can see it at all times.
		defer c.states.Recovered.Drop(op.Claim.UID)
	}
	c.step(ctx, p, input)
}

// withFullTopology returns the plan with its full topology requirement. An earlier process may have
// recorded only a part of a large requirement. After an error, the plan is returned unchanged.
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
		err = outcome.With(outcome.Unchanged, fmt.Errorf(hint.TopologyError+"%w", err))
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
	ctx context.Context, plan *provisioning.Plan, placement provisioning.Placement,
) (*csi.TopologyRequirement, error) {
	class := plan.Class
	if current := c.reader.ServedClass(class.Name); current != nil {
		var err error
		if class, err = c.settings.TranslateClass(current, c.translator); err != nil {
			return nil, err
		}
	}
	return c.reader.Topologies.Require(ctx, c.settings.TopologyRequest(plan.Claim, class, placement))
}

// operationListener queues claims when their operations change.
type operationListener struct{ c *Controller }

// Changed implements operations.Listener.
func (l operationListener) Changed(claim types.UID) {
	l.c.claimQueue.Add(claim)
	for _, changed := range l.c.operationChanged {
		changed(claim)
	}
}

// Recovered implements operations.Listener.
func (l operationListener) Recovered(op operations.Operation) {
	l.c.states.Recovered.Put(op)
	l.c.sourceLimiter.MarkBusy(op.Plan().Claim)
	l.c.claimQueue.Add(op.Claim.UID)
}

// CleanupFound implements operations.Listener. Claims that would get the same volume then wait.
func (l operationListener) CleanupFound(op operations.Operation) {
	volume := claimstate.RequestedVolume(op.Plan())
	volume.Handle = op.Cleanup.Handle
	l.c.deletions.Inherit(op.Claim.UID, volume, op.Cleanup.SentAt)
}

// Reported implements operations.Listener.
func (l operationListener) Reported(lease *coordinationv1.Lease, reason error) {
	l.c.leaseEvents.Eventf(lease, corev1.EventTypeWarning, wellknown.EventOperationNotReplayed,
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
