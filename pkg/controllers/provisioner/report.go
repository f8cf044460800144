package provisioner

import (
	"cmp"
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

// report tells the administrator to look for a volume. The event is on the Lease if the claim is gone, whose namespace
// may be gone too.
func (c *Controller) report(ctx context.Context, r provisioning.Report, claimGone bool) {
	claim := r.Plan.Claim
	c.logReport(ctx, r, r.Plan.VolumeName(), r.Plan.Class.Name, r.Plan.SelectedNode)
	if lease := c.operations.LeaseOf(claim.UID); lease != nil && claimGone {
		c.leaseEvents.Event(lease, r.Event.Type, r.Event.Reason, text.Cut(r.Event.Message, text.MaxEventBytes))
		return
	}
	c.events.Record(claim, r.Event)
}

// ReportPV tells the administrator to look for the volume of a PersistentVolume that is removed without it. Safe for
// concurrent use.
func (c *Controller) ReportPV(
	ctx context.Context, pv *corev1.PersistentVolume, reason provisioning.ReportReason, event provisioning.Event,
) {
	c.logReport(ctx, provisioning.Report{Reason: reason, Event: event}, pv.Name, pv.Spec.StorageClassName, "")
	c.events.Record(pv, event)
	if c.pod != nil { // pv is about to vanish, and kubectl describe with it
		message := "PersistentVolume " + pv.Name + ": " + event.Message
		c.leaseEvents.Event(c.pod, event.Type, event.Reason, text.Cut(message, text.MaxEventBytes))
	}
}

// logReport logs and counts a report.
func (c *Controller) logReport(ctx context.Context, r provisioning.Report, volume, class, selectedNode string) {
	klog.FromContext(ctx).Error(errors.New(r.Event.Message), "Look for a volume in the storage system",
		"driver", c.settings.Driver, "volume", volume, "class", class, "node", cmp.Or(c.node, selectedNode), "reason", r.Reason)
	c.metrics.reported.WithLabelValues(string(r.Reason)).Inc()
}
