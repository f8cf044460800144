package provisioner

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// This file tells a claim what has come of its earlier volumes. Until it is Bound, Kubernetes may choose another one.

// concludeRebind does nothing unless onBound has queued the claim.
func (c *Controller) concludeRebind(ctx context.Context, uid types.UID) loop.Result {
	w := c.rebinds.get(uid)
	if w.beforeBound == nil {
		return loop.Done()
	}
	if claim := c.cachedClaim(w.name, uid); claim != nil {
		rebound := w.given != nil && w.given.Name == claim.Spec.VolumeName
		if c.rebinds.firstTime(uid, "concluded") {
			c.tellOutcome(w.beforeBound, claim.Spec.VolumeName, rebound)
		}
		if rebound && w.given.Spec.NodeAffinity != nil {
			if err := c.dropSelectedNode(ctx, w.beforeBound); err != nil {
				klog.FromContext(ctx).Error(err, "Cannot remove the selected node from the rebound claim, trying again", "PVC", klog.KObj(claim))
				return loop.Requeue()
			}
		}
	}
	c.rebinds.forget(uid)
	return loop.Done()
}

func (c *Controller) tellOutcome(claim *corev1.PersistentVolumeClaim, boundTo string, rebound bool) {
	if rebound {
		c.events.Record(claim, eventRebound(boundTo))
		c.countOnce(claim, resultRebound)
	}
	cached := c.cachedRebindFacts(claim, c.cache.Class(volume.ClassName(claim)))
	for _, v := range rebind.Missed(cached, boundTo, rebound) {
		if c.reader.OnOtherNode(v.PV) { // The sidecar of that node warns.
			continue
		}
		warned := c.warnOnce(claim, v.PV, eventBoundElsewhere(boundTo, v))
		if warned && !rebound {
			c.countOnce(claim, resultPassedOver)
		}
	}
}

// dropSelectedNode removes a node that was selected for a new volume, because TopoLVM deletes a claim together with that
// node. Whether the node reaches the volume is not asked: its labels may be unknown here. In node deployment only the
// volume's own node gets here, and that one stays.
func (c *Controller) dropSelectedNode(ctx context.Context, before *corev1.PersistentVolumeClaim) error {
	namesOtherNode := func(claim *corev1.PersistentVolumeClaim) bool {
		selected := claim.Annotations[wellknown.AnnSelectedNode]
		return selected != "" && selected != c.node
	}
	// Nobody selects a node for a claim that names its volume, so that version spares a request.
	if before.Spec.VolumeName != "" && !namesOtherNode(before) {
		return nil
	}
	_, err := cluster.UpdateClaim(ctx, c.client, claimName(before), before.UID, func(live *corev1.PersistentVolumeClaim) bool {
		if !namesOtherNode(live) {
			return false
		}
		delete(live.Annotations, wellknown.AnnSelectedNode)
		return true
	})
	if errors.Is(err, cluster.ErrGone) {
		return nil
	}
	return err
}

func eventRebound(pvName string) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeNormal, Reason: "VolumeRebound", FromProvisioner: true, Message: fmt.Sprintf(
		"The claim is bound to PersistentVolume %s, which has the data of the earlier claim of this name", pvName)}
}

func eventBoundElsewhere(boundTo string, v rebind.PassedOver) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: "VolumeNotRebound", FromProvisioner: true, Secondary: true,
		Message: fmt.Sprintf("The claim is bound to PersistentVolume %s. %s", boundTo, v.Warning())}
}
