package sharing

import (
	"context"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// MayCopy reports whether the next CreateVolume call of the plan may be sent, given that it might copy
// a data source over existing files. Such a call is sent only if the API server confirms that the claim
// still needs a volume. The cache isn't enough, because it can show a claim that is gone, for example
// until its watch has reconnected after an outage. For other calls, MayCopy returns true at once.
func (c *Checker) MayCopy(ctx context.Context, plan *provisioning.Plan) bool {
	hasDataSource := plan.Request.GetVolumeContentSource() != nil
	if !hasDataSource || provisioning.ReusingParameter(plan.Request.GetParameters()) == "" {
		return true
	}

	readCtx, cancel := loop.UntilStop(ctx, 0) // A shutdown cancels a worker's reads at once.
	defer cancel()
	liveClaim, err := c.reader.ClaimBeforeCopy(readCtx, plan.Claim)

	switch {
	case err == nil && !claimstate.IsBoundOrDeleted(liveClaim):
		return true
	case err == nil: // The operation ends as usual once the cache has this change.
		klog.FromContext(ctx).Info("Not copying the data source, because the PVC no longer needs a volume",
			"volume", plan.VolumeName())
	case readCtx.Err() == nil: // The read has failed, and not because of a shutdown.
		klog.FromContext(ctx).Error(err, "Cannot read whether the PVC still needs a volume, trying again")
		c.events.Record(plan.Claim, provisioning.EventFailed(err))
	}
	return false
}
