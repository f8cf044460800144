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

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// report tells the administrator to look in the storage system for a volume that an operation may
// have left behind. It logs an error, updates the metrics and records an event.
func (c *Controller) report(ctx context.Context, p *pass, report provisioning.Report) {
	reported := reportedVolume{name: report.Plan.VolumeName(), class: report.Plan.Class.Name, node: c.node}
	report.Event.Message = withNode(report.Event.Message, c.node)
	message := c.logReport(volumeLogger(ctx, reported.name, p.handle), report, reported, report.Plan.SelectedNode)
	event := report.Event
	event.Message = message.WithClaim(report.Plan.Claim.Namespace, report.Plan.Claim.Name, text.MaxEventBytes).String()

	// The event belongs on the claim. If the claim is deleted, the event goes on the operation's Lease
	// instead. If there is no Lease either, the sidecar's pod gets a copy of the claim's event.
	lease := c.operations.LeaseOf(p.uid)
	if lease != nil && mayRejectEvents(p.cachedClaim) {
		c.recordReport(lease, event)
		return
	}

	c.events.Record(report.Plan.Claim, event)
	if c.pod != nil && mayRejectEvents(p.cachedClaim) {
		c.recordReport(c.pod, event)
	}
}

// ReportPV tells the administrator to look for the volume of a PersistentVolume that is removed
// without deleting the volume. It is safe for concurrent use.
func (c *Controller) ReportPV(
	ctx context.Context, pv *corev1.PersistentVolume, reason provisioning.ReportReason, event provisioning.Event,
) {
	reported := reportedVolume{name: pv.Name, class: pv.Spec.StorageClassName}
	node := c.nodeOf(pv)
	// Only this node's own volumes get the metric label "node". On a volume of another node, the
	// label would point to a different volume with the same name.
	if node == c.node {
		reported.node = c.node
	}
	event.Message = withNode(event.Message, node)
	message := c.logReport(klog.FromContext(ctx), provisioning.Report{Reason: reason, Event: event}, reported, "")

	// Name the claim only if the claimRef has a UID. Without a UID, the claimRef merely reserves
	// the volume, and the PVC may never have used it.
	if claim := pv.Spec.ClaimRef; claim != nil && claim.UID != "" {
		message = message.WithClaim(claim.Namespace, claim.Name, text.MaxEventBytes)
	}
	event.Message = message.String()

	c.events.Record(pv, event)
	// The PV is about to vanish, and then kubectl describe can't show its events, so the pod gets a
	// copy. ReportNoSecret is exempt, because a driver that needs no Secret can cause it for every
	// volume, which would crowd out the pod's other events.
	if c.pod != nil && reason != provisioning.ReportNoSecret {
		c.recordReport(c.pod, event)
	}
}

func (c *Controller) recordReport(object runtime.Object, event provisioning.Event) {
	c.leaseEvents.Event(object, event.Type, event.Reason, event.Message)
}

// recordEvent records an event on the claim. If the claim is deleted and its operation is
// unfinished, a Warning is recorded on the operation's Lease too.
func (c *Controller) recordEvent(p *pass, event provisioning.Event) {
	c.events.Record(p.claim, event)
	if event.Type != corev1.EventTypeWarning || !mayRejectEvents(p.cachedClaim) || !provisioning.Outstanding(p.state) {
		return
	}

	if lease := c.operations.LeaseOf(p.uid); lease != nil {
		event.Message = provisioning.FailureNotice(p.operation().Plan.VolumeName(), event.Message)
		c.events.Record(lease, event)
	}
}

// forgetLeaseEvents frees what --quiet-events remembers about the Lease of an operation that ends.
func (c *Controller) forgetLeaseEvents(claim types.UID) {
	if lease := c.operations.LeaseOf(claim); lease != nil {
		c.events.Forget(lease.UID)
	}
}

// mayRejectEvents reports whether the claim's namespace may reject new events, because the claim
// may have been deleted along with the namespace. claim is nil if it is gone.
func mayRejectEvents(claim *corev1.PersistentVolumeClaim) bool {
	return claim == nil || claim.DeletionTimestamp != nil
}

// withNode prefixes a report with the node on which to look, unless node is empty. The node comes
// first because long events are truncated.
func withNode(report, node string) string {
	if node == "" {
		return report
	}
	return fmt.Sprintf(
		"On node %s (another node's local volume is a different one, even with the same name and handle): %s",
		node, report)
}

// nodeOf returns the node that has the volume of pv, or "" if unknown or without --node-deployment.
func (c *Controller) nodeOf(pv *corev1.PersistentVolume) string {
	if c.node == "" || c.instance.Owns(pv) {
		return c.node
	}
	// Any node may remove the finalizer, and then reports a volume that another node has created.
	return volume.ProvisionedOn(pv, c.settings.Driver)
}

// logReport logs and counts a report, and returns the message of the event that the caller must record.
func (c *Controller) logReport(
	logger klog.Logger, r provisioning.Report, reported reportedVolume, selectedNode string,
) provisioning.ReportNotice {
	logger.Error(errors.New(r.Event.Message), "Look for a volume in the storage system",
		"driver", c.settings.Driver, "volume", reported.name, "class", reported.class,
		"node", cmp.Or(c.node, selectedNode), "reason", r.Reason)
	c.metrics.latestReports.add(r.Reason, reported)
	c.metrics.reported.WithLabelValues(string(r.Reason)).Inc()

	return provisioning.ReportNotice{Reason: string(r.Reason), Volume: reported.name, Driver: c.settings.Driver, Text: r.Event.Message}
}
