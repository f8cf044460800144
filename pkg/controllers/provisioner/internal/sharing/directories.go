package sharing

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file has the rules for requests that can get the directory of another claim.

// MayUseDirectory reports whether the next call of the operation may be sent, because the driver is not deleting its
// directory. If not, the claim is queued when that may have changed. From here on, the state of the claim keeps the
// deleter from beginning a deletion.
func (c *Checker) MayUseDirectory(ctx context.Context, claim *corev1.PersistentVolumeClaim, plan *provisioning.Plan) bool {
	v := claimstate.RequestedVolume(plan)
	if !v.Directory.Known {
		return true
	}

	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	inherited, err := c.inheritedDeletions(reading, v)
	if err != nil {
		if reading.Err() == nil {
			klog.FromContext(ctx).Error(err, "Cannot read whether the directory of the volume is being deleted, trying again")
			c.events.Record(claim, provisioning.EventFailed(err))
		}
		return false
	}
	doomed, until := c.deletions.Await(claim.UID, v, inherited, c.claims.Add)
	if doomed == "" {
		return true
	}
	c.claims.AddAfter(claim.UID, time.Until(until))
	klog.FromContext(ctx).V(2).Info("Waiting for the deletion of a volume with the same directory", "PV", klog.KRef("", doomed))
	c.events.Record(claim, provisioning.Event{Type: corev1.EventTypeNormal, Reason: "WaitForDeletion", Message: fmt.Sprintf(
		"Waiting until the driver has deleted an earlier volume with the same directory. For details, run: %s", hint.Plugin("explain pv/"+doomed))})
	return false
}

// inheritedDeletions returns the volumes in the directory of v for which an earlier process may have called
// DeleteVolume, so recently that the driver could still be at it.
func (c *Checker) inheritedDeletions(ctx context.Context, v provisioning.Volume) ([]provisioning.Volume, error) {
	if !c.deletions.MayInherit() {
		return nil, nil
	}
	released, err := c.reader.CurrentReleasedSharing(ctx, v)
	due := slices.DeleteFunc(released, func(other provisioning.Volume) bool {
		return other.Delayed || !c.reader.Settings.OursPV(other.PV) || !other.Directory.Same(v.Directory)
	})
	if err != nil || len(due) == 0 {
		return nil, err
	}
	sharing, err := c.reader.CurrentSharing(ctx, v)
	// Only the last volume of a directory calls the driver. The others hand it over, and hold back no claim.
	return slices.DeleteFunc(due, func(doomed provisioning.Volume) bool { return !guard.IsLast(doomed, sharing) }), err
}
