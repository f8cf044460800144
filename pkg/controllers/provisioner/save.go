package provisioner

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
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

	input := c.trySave(ctx, p, s, standing)
	if _, exists := input.(provisioning.PVExists); !exists {
		return c.saveFailed(ctx, s, input)
	}

	volumeLogger(ctx, s.PV.Name, s.Handle).Info("Saved PersistentVolume")
	c.refreshCachedClaim(p)
	saved := c.noteSaved(p, s)
	saved.Orphaned = standing == provisioning.Orphaned
	saved.Retained = s.Retains(saved.Orphaned)
	return saved
}

// standingOf returns Living if the claim still needs the volume. It returns Orphaned if the claim
// doesn't, for example because it is deleted or bound to another volume. It may refresh p.cachedClaim.
func (c *Controller) standingOf(ctx context.Context, p *pass, s provisioning.Unsaved) (provisioning.Standing, error) {
	isOrphaned := s.IsOrphaned(p.cachedClaim)
	if mustRereadClaim(p, s) {
		live, err := c.reader.ClaimantBeforeSave(ctx, s.PV)
		if err != nil {
			return provisioning.Orphaned, err
		}
		isGone := live == nil || live.UID != p.uid

		// The cache may have become newer than the live claim in the meantime. A deletion or a binding
		// is never undone, so the operation is orphaned if either the cache or the live claim says so.
		wasCached := p.cachedClaim != nil
		c.refreshCachedClaim(p)
		isOrphanedInCache := wasCached && s.IsOrphaned(p.cachedClaim)
		isOrphaned = isGone || s.IsOrphaned(live) || isOrphanedInCache
	}

	if isOrphaned {
		return provisioning.Orphaned, nil
	}
	return provisioning.Living, nil
}

// mustRereadClaim reports whether the claim must be read from the API server before its
// PersistentVolume is saved. For an ordinary claim, the cache is enough.
func mustRereadClaim(p *pass, s provisioning.Unsaved) bool {
	// The cache of a new leader may not have the claim yet.
	mayBeMissing := !p.caughtUp && p.cachedClaim == nil
	// The cache may still show a claim that is gone. The volume would then be deleted as soon as
	// its PersistentVolume is saved, which is too risky for a volume that may already hold data.
	return mayBeMissing || mayHoldData(s)
}

// trySave saves the PersistentVolume, unless its volume may be somebody else's.
func (c *Controller) trySave(
	ctx context.Context, p *pass, s provisioning.Unsaved, standing provisioning.Standing,
) provisioning.Input {
	if input := c.sharing.WithholdIfTaken(ctx, s, standing); input != nil {
		return input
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
	// The node's labels aren't part of the plan, so a recovered operation gets them too.
	pv := c.labeler.Labeled(s.ToSave(standing == provisioning.Orphaned))
	_, err := c.client.CoreV1().PersistentVolumes().Create(ctx, c.withGrantedFinalizers(pv), metav1.CreateOptions{})
	if err != nil {
		c.apiProbe.noteSaveError(err)
		return c.classifySaveError(ctx, p, s, standing, err)
	}
	c.apiProbe.noteSaved(s.Recorded)
	return provisioning.PVExists{Name: pv.Name}
}

// noteSaved notes that the PersistentVolume was saved, and returns the state machine's next input.
func (c *Controller) noteSaved(p *pass, s provisioning.Unsaved) provisioning.PVExists {
	c.operations.VolumeSaved(s.PV.Name)
	c.failing.remove(p.uid)
	c.metrics.saved(s.Plan)
	return provisioning.PVExists{Name: s.PV.Name, Claim: p.cachedClaim}
}

// withGrantedFinalizers returns pv, or a copy without the protection finalizer if the sidecar has no
// permission to remove the finalizer later. external-provisioner before v5.0 added no finalizer either.
func (c *Controller) withGrantedFinalizers(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	if !c.finalizers.Denied() {
		return pv
	}
	unprotected := pv.DeepCopy()
	unprotected.Finalizers, _ = cluster.RemoveFinalizer(unprotected.Finalizers, wellknown.FinalizerPV)
	return unprotected
}
