package provisioner

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Pre-releases of this sidecar marked a claim with a finalizer and an annotation while they created
// its volume, instead of recording the operation in a Lease. This file resumes such an operation
// and removes the marker.

// formerMarker is the JSON value of the annotation.
type formerMarker struct {
	UID    types.UID `json:"uid"`
	Driver string    `json:"driver"`
	// Node is the node of the instance that wrote the marker. It is empty without node deployment.
	Node string `json:"node,omitempty"`
}

// formerMarkerOf returns the marker of the claim, and whether this instance must remove it.
func (c *Controller) formerMarkerOf(claim *corev1.PersistentVolumeClaim) (formerMarker, bool) {
	text, annotated := claim.Annotations[wellknown.AnnProvisioningInProgress]
	if !annotated && !slices.Contains(claim.Finalizers, wellknown.FinalizerProvisioningInProgress) {
		return formerMarker{}, false
	}

	var marker formerMarker
	if err := json.Unmarshal([]byte(text), &marker); err != nil || marker.Driver == "" {
		// The marker doesn't name its driver, so the claim's provisioner removes it.
		return formerMarker{}, c.settings.Ours(claim)
	}

	// The marker must name this driver. With node deployment, a marker that names a node is left to
	// the instance on that node, unless the claim is being deleted.
	node := c.node
	return marker, marker.Driver == c.settings.Driver &&
		(node == "" || marker.Node == "" || marker.Node == node || claim.DeletionTimestamp != nil)
}

// syncFormerMarker removes the marker from the claim. If the claim's volume may exist, it first
// records the operation in a Lease, and the operation then continues like any other recovered one.
func (c *Controller) syncFormerMarker(ctx context.Context, p *pass, marker formerMarker) loop.Result {
	claim := p.cachedClaim
	node := c.node
	isOurs := marker.UID == claim.UID && c.settings.Ours(claim) && (node == "" || marker.Node == node)
	// The operation is unfinished if the claim is unbound and has no PersistentVolume.
	if isOurs && claim.Spec.VolumeName == "" && c.reader.ProvisionedPV(claim) == nil {
		if next, mayRemove := c.recordMarked(ctx, p, marker); !mayRemove {
			return next
		}
	}

	name := types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
	_, err := cluster.UpdateClaim(ctx, c.client, name, claim.UID, func(live *corev1.PersistentVolumeClaim) bool {
		if _, marked := c.formerMarkerOf(live); !marked {
			return false
		}
		delete(live.Annotations, wellknown.AnnProvisioningInProgress)
		live.Finalizers, _ = cluster.RemoveFinalizer(live.Finalizers, wellknown.FinalizerProvisioningInProgress)
		return true
	})
	if err != nil && !errors.Is(err, cluster.ErrGone) {
		klog.FromContext(ctx).Error(err, "Cannot remove the finalizer of a pre-release from the PVC, trying again",
			"finalizer", wellknown.FinalizerProvisioningInProgress)
		return loop.Requeue()
	}
	return loop.RequeueAfter(0) // The next pass handles the claim without its marker.
}

// recordMarked plans the request of a marked claim again, and records the operation. It returns
// true if the marker may be removed: either the operation continues without the marker, or its
// request can't be rebuilt. If it returns false, the result tells the workqueue when to retry.
func (c *Controller) recordMarked(ctx context.Context, p *pass, marker formerMarker) (loop.Result, bool) {
	claim := p.cachedClaim
	settings := c.settings
	settings.VolumeNameTemplate = volume.NameTemplate{} // Pre-releases had no name template.
	volumeName, _ := settings.ClaimVolumeName(claim)

	class := c.cache.Class(volume.ClassName(claim))
	if class == nil {
		cause := fmt.Sprintf("StorageClass %q does not exist", volume.ClassName(claim))
		c.events.Record(claim, provisioning.EventStuck(c.settings.Driver, volumeName, cause))
		return loop.Done(), true
	}

	facts := c.reader.Facts(ctx, claim, class, provisioning.Placement{Node: marker.Node, Outstanding: true})
	plan, _, err := provisioning.MakePlan(facts, settings)
	switch {
	case err != nil && facts.Unread(): // A read has failed, so a later plan may succeed.
		klog.FromContext(ctx).Info("Cannot resume the operation of a pre-release, trying again",
			"volume", volumeName, "err", err.Error())
		return loop.Requeue(), false
	case err != nil:
		c.events.Record(claim, provisioning.EventStuck(c.settings.Driver, volumeName, err.Error()))
		return loop.Done(), true
	}

	waitCtx, cancel := loop.UntilStop(ctx)
	defer cancel()
	switch status := c.operations.Record(waitCtx, operations.Of(plan), func(error) {}); status.State {
	case operations.Recorded, operations.Unprotected:
		c.step(ctx, p, provisioning.Recovered{
			Plan:        plan,
			Unprotected: status.State == operations.Unprotected,
			Progress:    provisioning.Progress{RequestedAt: time.Now()},
		})
	case operations.Waiting, operations.Recovered, operations.Lost, operations.Forgotten:
		// The record isn't written yet, or this process must not begin the operation.
		c.operations.Withdraw(claim.UID)
		return loop.Requeue(), false
	}
	return loop.Done(), true
}
