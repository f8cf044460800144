package provisioner

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodelocal"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

// report tells the administrator to look for a volume. The event is on the Lease if the claim is gone, whose namespace
// may be gone too.
func (c *Controller) report(ctx context.Context, p *pass, r provisioning.Report) {
	claim := r.Plan.Claim
	r.Event.Message = withNode(r.Event.Message, c.node)
	logger := volumeLogger(ctx, r.Plan.VolumeName(), p.handle)
	c.logReport(logger, r, r.Plan.VolumeName(), r.Plan.Class.Name, r.Plan.SelectedNode)
	if lease := c.operations.LeaseOf(claim.UID); lease != nil && p.cached == nil {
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
	event.Message = withNode(event.Message, c.nodeOf(pv))
	c.logReport(klog.FromContext(ctx), provisioning.Report{Reason: reason, Event: event}, pv.Name, pv.Spec.StorageClassName, "")
	c.events.Record(pv, event)
	if c.pod != nil { // pv is about to vanish, and kubectl describe with it
		message := "PersistentVolume " + pv.Name + ": " + event.Message
		c.leaseEvents.Event(c.pod, event.Type, event.Reason, text.Cut(message, text.MaxEventBytes))
	}
}

// withNode says in a report where to look, unless node is empty. It comes first, because long
// events are truncated.
func withNode(report, node string) string {
	if node == "" {
		return report
	}
	return fmt.Sprintf("On node %s (another node's local volume is a different one, even with the same name and handle): %s", node, report)
}

// nodeOf returns the node that has the volume of pv, or "" in central mode or if that is unknown.
func (c *Controller) nodeOf(pv *corev1.PersistentVolume) string {
	if c.node == "" || c.instance.Owns(pv) {
		return c.node
	}
	// Any node may remove the finalizer, and then reports a volume that another one has created.
	return nodelocal.ProvisionedOn(pv, c.settings.Driver)
}

// logReport logs and counts a report.
func (c *Controller) logReport(logger klog.Logger, r provisioning.Report, volume, class, selectedNode string) {
	logger.Error(errors.New(r.Event.Message), "Look for a volume in the storage system",
		"driver", c.settings.Driver, "volume", volume, "class", class, "node", cmp.Or(c.node, selectedNode), "reason", r.Reason)
	c.metrics.reported.WithLabelValues(string(r.Reason)).Inc()
}
