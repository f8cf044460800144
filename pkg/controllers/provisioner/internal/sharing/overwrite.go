package sharing

import (
	"context"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// ConfirmOverwrite returns nil if the next CreateVolume call of the plan may be sent, and otherwise the
// input Withdrawn. It only checks a request that has a data source and a parameter that is known to
// reuse storage, because that call can overwrite existing files. The API server must then confirm that
// the claim still needs a volume. The cache isn't enough, because it can show a deleted claim, for
// example until its watch has reconnected after an outage.
func (c *Checker) ConfirmOverwrite(ctx context.Context, plan *provisioning.Plan) provisioning.Input {
	hasDataSource := plan.Request.GetVolumeContentSource() != nil
	if !hasDataSource || provisioning.ReusingParameter(plan.Request.GetParameters()) == "" {
		return nil
	}

	readCtx, cancel := loop.UntilStop(ctx)
	defer cancel()
	liveClaim, err := c.reader.ClaimBeforeCopy(readCtx, plan.Claim)
	if err != nil {
		if readCtx.Err() == nil { // The read has failed, and not because of a shutdown.
			klog.FromContext(ctx).Error(err, "Cannot read whether the PVC still needs a volume, trying again")
			c.events.Record(plan.Claim, provisioning.EventFailed(err))
		}
		return provisioning.Withdrawn{}
	}

	if claimstate.IsBoundOrDeleted(liveClaim) {
		klog.FromContext(ctx).Info("Not copying the data source, because the PVC no longer needs a volume",
			"volume", plan.VolumeName())
		return provisioning.Withdrawn{Orphaned: true}
	}
	return nil
}
