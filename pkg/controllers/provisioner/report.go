package provisioner

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodelocal"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/notice"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

// report tells the administrator to look for the volume of an operation.
func (c *Controller) report(ctx context.Context, p *pass, r provisioning.Report) {
	v := reportedVolume{name: r.Plan.VolumeName(), class: r.Plan.Class.Name, node: c.node}
	r.Event.Message = withNode(r.Event.Message, c.node)
	message := c.logReport(volumeLogger(ctx, v.name, p.handle), r, v, r.Plan.SelectedNode)
	event := r.Event
	event.Message = message.WithClaim(r.Plan.Claim.Namespace, r.Plan.Claim.Name, text.MaxEventBytes).String()

	lease := c.operations.LeaseOf(p.uid)
	if lease != nil && mayRejectEvents(p.cached) {
		c.recordReport(lease, event)
		return
	}

	c.events.Record(r.Plan.Claim, event)
	if c.pod != nil && mayRejectEvents(p.cached) {
		c.recordReport(c.pod, event)
	}
}

// ReportPV tells the administrator to look for the volume of a PersistentVolume that is removed without it. Safe for
// concurrent use.
func (c *Controller) ReportPV(
	ctx context.Context, pv *corev1.PersistentVolume, reason provisioning.ReportReason, event provisioning.Event,
) {
	v := reportedVolume{name: pv.Name, class: pv.Spec.StorageClassName}
	node := c.nodeOf(pv)
	if node == c.node { // Otherwise the label would lead to another node's volume of the same name.
		v.node = c.node
	}
	event.Message = withNode(event.Message, node)
	message := c.logReport(klog.FromContext(ctx), provisioning.Report{Reason: reason, Event: event}, v, "")

	// A claimRef without a UID only reserves the volume, for a PVC that may never have had it.
	if claim := pv.Spec.ClaimRef; claim != nil && claim.UID != "" {
		message = message.WithClaim(claim.Namespace, claim.Name, text.MaxEventBytes)
	}
	event.Message = message.String()

	c.events.Record(pv, event)
	// The PV is about to vanish, and kubectl describe with it. But a driver that needs no Secret can
	// cause a report for every volume, and those would crowd out the pod's other events.
	if c.pod != nil && reason != provisioning.ReportNoSecret {
		c.recordReport(c.pod, event)
	}
}

func (c *Controller) recordReport(object runtime.Object, event provisioning.Event) {
	c.leaseEvents.Event(object, event.Type, event.Reason, event.Message)
}

// recordEvent records an event on the claim. The failure of an operation whose claim is deleted goes
// on its Lease too.
func (c *Controller) recordEvent(p *pass, event provisioning.Event) {
	c.events.Record(p.claim, event)
	if event.Type != corev1.EventTypeWarning || !mayRejectEvents(p.cached) || !provisioning.Outstanding(p.state) {
		return
	}

	if lease := c.operations.LeaseOf(p.uid); lease != nil {
		event.Message = notice.Failure(p.operation().Plan.VolumeName(), event.Message)
		c.events.Record(lease, event)
	}
}

// forgetLeaseEvents frees what --quiet-events remembers about the Lease of an operation that ends.
func (c *Controller) forgetLeaseEvents(claim types.UID) {
	if lease := c.operations.LeaseOf(claim); lease != nil {
		c.events.Forget(lease.UID)
	}
}

// mayRejectEvents reports whether the claim, which is nil if it is gone, may have been deleted along
// with its namespace. Such a namespace accepts no new event.
func mayRejectEvents(claim *corev1.PersistentVolumeClaim) bool {
	return claim == nil || claim.DeletionTimestamp != nil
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

// logReport logs and counts a report, and returns the message of the event that the caller must record.
func (c *Controller) logReport(logger klog.Logger, r provisioning.Report, v reportedVolume, selectedNode string) notice.Report {
	logger.Error(errors.New(r.Event.Message), "Look for a volume in the storage system",
		"driver", c.settings.Driver, "volume", v.name, "class", v.class, "node", cmp.Or(c.node, selectedNode), "reason", r.Reason)
	c.metrics.latestReports.add(r.Reason, v)
	c.metrics.reported.WithLabelValues(string(r.Reason)).Inc()

	return notice.Report{Reason: string(r.Reason), Volume: v.name, Driver: c.settings.Driver, Text: r.Event.Message}
}
