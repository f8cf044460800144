package provisioner

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Waiting returns the claims that need a volume now, the oldest first. In node deployment it returns only those for which this node is
// selected. Safe for concurrent use.
func (c *Controller) Waiting() []*corev1.PersistentVolumeClaim {
	var waiting []*corev1.PersistentVolumeClaim
	for _, claim := range c.cfg.Informers.UnboundClaims() {
		if node := c.cfg.Reader.Node; c.needsVolume(claim) && (node == "" || claim.Annotations[wellknown.AnnSelectedNode] == node) {
			waiting = append(waiting, claim)
		}
	}
	return waiting
}

func (c *Controller) needsVolume(claim *corev1.PersistentVolumeClaim) bool {
	return c.settings.Need(provisioning.Candidate{
		Claim: claim, Class: c.cfg.Reader.Cache.Class(volume.ClassName(claim)), ExistingPV: c.cfg.Reader.ExistingPV(claim),
	}).Need == provisioning.NewVolume
}

// Progress returns the claim with that UID if it still needs a volume or has an outstanding one, otherwise nil. calling reports whether a
// CreateVolume call is running. Safe for concurrent use.
func (c *Controller) Progress(uid types.UID) (claim *corev1.PersistentVolumeClaim, calling bool) {
	claim = c.cfg.Informers.ClaimByUID(uid)
	state := c.states.get(uid)
	if claim == nil || (!provisioning.Outstanding(state) && !c.needsVolume(claim)) {
		return nil, false
	}
	_, calling = state.(provisioning.Creating)
	return claim, calling
}
