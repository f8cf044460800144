package provisioner

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/history"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// askHistory tells whether the missing PersistentVolume of a recovered operation has existed since its
// record was written. claim is nil if it is gone. After Pending, the claim is queued with the answer.
func (c *Controller) askHistory(
	ctx context.Context, op provisioning.Operation, claim *corev1.PersistentVolumeClaim,
) history.Answer {
	if !op.MayBeOutdated(claim) {
		return history.Never
	}

	q := history.Question{
		PV:       op.Plan.VolumeName(),
		Claim:    claimstate.NameOf(op.Plan.Claim),
		ClaimUID: op.Plan.Claim.UID,
		Since:    op.RecordedAt,
	}
	answer := c.history.Ask(ctx, q, func() { c.claimQueue.Add(q.ClaimUID) }, func(cause error) {
		// The claim is usually gone, so the plugin looks for the cause on the Lease.
		event := provisioning.EventFailed(fmt.Errorf(
			"waiting to learn whether its PersistentVolume has existed while no sidecar was watching: %w", cause))
		event.Message = provisioning.FailureNotice(q.PV, event.Message)
		if lease := c.operations.LeaseOf(q.ClaimUID); lease != nil {
			c.events.Record(lease, event)
		}
	})
	if answer == history.Lost && !op.MayHaveBeenBound(claim) {
		return history.Never
	}
	return answer
}

// endOutdated ends a recovered operation whose PersistentVolume has existed, without a call.
func (c *Controller) endOutdated(ctx context.Context, p *pass) loop.Result {
	name := p.operation().Plan.VolumeName()
	klog.FromContext(ctx).Info("Ending an outdated operation, because its PersistentVolume has existed", "volume", name)
	return c.step(ctx, p, provisioning.VolumeInUse{Err: fmt.Errorf("PersistentVolume %s has existed", name)})
}
