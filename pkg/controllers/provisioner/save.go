package provisioner

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// savePV creates the PersistentVolume for the volume that the driver has returned. It returns the
// next input for the state machine, which is normally PVExists.
func (c *Controller) savePV(ctx context.Context, p *pass) provisioning.Input {
	s, ok := p.state.(provisioning.Unsaved)
	if !ok {
		return nil
	}
	standing, err := c.standingOf(ctx, p, s)
	if err != nil {
		return c.saveFailed(ctx, s, provisioning.PVRefused{Err: err})
	}

	in := c.trySave(ctx, p, s, standing)
	if _, exists := in.(provisioning.PVExists); !exists {
		return c.saveFailed(ctx, s, in)
	}

	volumeLogger(ctx, s.PV.Name, s.Handle).Info("Saved PersistentVolume")
	c.readClaim(p)
	saved := c.saved(p, s)
	saved.Orphaned = standing == provisioning.Orphaned
	saved.Retained = s.Retains(saved.Orphaned)
	return saved
}

// standingOf returns Living if the claim still needs the volume, and otherwise Orphaned.
func (c *Controller) standingOf(ctx context.Context, p *pass, s provisioning.Unsaved) (provisioning.Standing, error) {
	isOrphaned := s.IsOrphaned(p.cached)
	if mustRereadClaim(p, s) {
		live, err := c.reader.ClaimantBeforeSave(ctx, s.PV)
		if err != nil {
			return provisioning.Orphaned, err
		}
		isGone := live == nil || live.UID != p.uid

		// By now, the cache can be newer than that read. Neither a deletion nor a binding is ever
		// undone, so it is enough if one of the two shows it.
		wasCached := p.cached != nil
		c.readClaim(p)
		isOrphanedInCache := wasCached && s.IsOrphaned(p.cached)
		isOrphaned = isGone || s.IsOrphaned(live) || isOrphanedInCache
	}

	if isOrphaned {
		return provisioning.Orphaned, nil
	}
	return provisioning.Living, nil
}

// mustRereadClaim reports whether it takes a read from the API server to know that the claim still
// needs the volume. For an ordinary claim, the cache is enough.
func mustRereadClaim(p *pass, s provisioning.Unsaved) bool {
	// The cache of a new leader may not have the claim yet.
	mayBeMissing := !p.caughtUp && p.cached == nil
	// If the cache still shows a claim that is gone, the volume is deleted as soon as its
	// PersistentVolume is saved. That is too risky for a volume that may already hold data.
	return mayBeMissing || mayHoldData(s)
}

// trySave saves the PersistentVolume, unless its volume may be somebody else's.
func (c *Controller) trySave(
	ctx context.Context, p *pass, s provisioning.Unsaved, standing provisioning.Standing,
) provisioning.Input {
	if in := c.sharing.WithholdIfTaken(ctx, s, standing); in != nil {
		return in
	}
	if standing == provisioning.Orphaned {
		return c.saveUnclaimed(ctx, p, s)
	}
	return c.createPV(ctx, p, s, standing)
}

// createPV sends the PersistentVolume to the API server.
func (c *Controller) createPV(
	ctx context.Context, p *pass, s provisioning.Unsaved, standing provisioning.Standing,
) provisioning.Input {
	pv := s.ToSave(standing == provisioning.Orphaned)
	_, err := c.client.CoreV1().PersistentVolumes().Create(ctx, c.withGrantedFinalizers(pv), metav1.CreateOptions{})
	if err != nil {
		return c.classifySaveError(ctx, p, s, standing, err)
	}
	return provisioning.PVExists{Name: pv.Name}
}

// saved notes that the PersistentVolume was saved, and returns the state machine's input for that.
func (c *Controller) saved(p *pass, s provisioning.Unsaved) provisioning.PVExists {
	c.operations.VolumeSaved(s.PV.Name)
	c.failing.remove(p.uid)
	c.metrics.saved(s.Plan)
	return provisioning.PVExists{Name: s.PV.Name, Claim: p.cached}
}

// withGrantedFinalizers returns pv, or a copy without the protection finalizer if the sidecar has no
// permission to remove the finalizer later. external-provisioner before v5.0 added no finalizer either.
func (c *Controller) withGrantedFinalizers(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	if !c.finalizers.Denied() {
		return pv
	}
	bare := pv.DeepCopy()
	bare.Finalizers, _ = cluster.RemoveFinalizer(bare.Finalizers, wellknown.FinalizerPV)
	return bare
}
