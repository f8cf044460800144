package provisioner

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// savePV creates the PersistentVolume of the claim's operation.
func (c *Controller) savePV(ctx context.Context, p *pass) provisioning.Input {
	s, ok := p.state.(provisioning.Unsaved)
	if !ok {
		return nil
	}
	orphaned, err := c.isOrphaned(ctx, p, s)
	var in provisioning.Input = provisioning.PVRefused{Err: err}
	if err == nil {
		in = c.trySave(ctx, p, s, orphaned)
	}
	if _, exists := in.(provisioning.PVExists); !exists {
		c.saveFailed(ctx, s, in)
		return in
	}
	volumeLogger(ctx, s.PV.Name, s.Handle).V(2).Info("Saved PersistentVolume")
	c.readClaim(p)
	saved := c.saved(p, s)
	saved.Retained, saved.Orphaned = s.Retains(orphaned), orphaned
	return saved
}

// isOrphaned is Unsaved.IsOrphaned. It asks the API server if that decides about data, or if the cache of a new leader
// may not have the claim yet.
func (c *Controller) isOrphaned(ctx context.Context, p *pass, s provisioning.Unsaved) (bool, error) {
	// An outdated claim would give an older volume a PersistentVolume, which is released at once.
	mayBeErased := leftoverOf(s, guard.Unclaimed).Judge() == guard.Erase
	cacheKnowsClaim := p.caughtUp || p.cached != nil
	if cacheKnowsClaim && mayBeErased && !s.Progress.Unattended {
		return s.IsOrphaned(p.cached), nil
	}

	claim, err := c.liveClaim(ctx, p)
	return err == nil && s.IsOrphaned(claim), err
}

// trySave saves the PersistentVolume, unless its volume may be somebody else's.
func (c *Controller) trySave(ctx context.Context, p *pass, s provisioning.Unsaved, orphaned bool) provisioning.Input {
	if in := c.sharing.RefuseTakenVolume(ctx, s, orphaned); in != nil {
		return in
	}
	if orphaned {
		return c.saveUnclaimed(ctx, p, s)
	}
	return c.createPV(ctx, p, s, orphaned)
}

// createPV creates the PersistentVolume, and returns the result.
func (c *Controller) createPV(ctx context.Context, p *pass, s provisioning.Unsaved, orphaned bool) provisioning.Input {
	pv := s.ToSave(orphaned)
	refused := provisioning.PVRefused{Orphaned: orphaned}
	_, err := c.client.CoreV1().PersistentVolumes().Create(ctx, c.withGrantedFinalizers(pv), metav1.CreateOptions{})
	switch refused.Err = err; {
	case err == nil:
		return provisioning.PVExists{Name: pv.Name}
	case !apierrors.IsAlreadyExists(err):
		refused.Invalid, refused.Unwanted = apierrors.IsInvalid(err), c.isUnwanted(ctx, p, s, err)
		return refused
	}
	live, readErr := c.reader.PV(ctx, pv.Name)
	if live != nil {
		return c.instance.CompareExisting(pv, live, orphaned)
	}
	if readErr != nil {
		refused.Err = fmt.Errorf("%w; and %w", err, readErr)
	}
	return refused
}

// saved counts a saved PersistentVolume and returns the input for it.
func (c *Controller) saved(p *pass, s provisioning.Unsaved) provisioning.PVExists {
	c.operations.VolumeSaved(s.PV.Name)
	c.metrics.saved(s.Plan)
	return provisioning.PVExists{Name: s.PV.Name, Claim: p.cached}
}

// withGrantedFinalizers returns a copy of the PersistentVolume without the protection finalizer if this service account
// has no permission to remove the finalizer later. external-provisioner before v5.0 added no finalizer either.
func (c *Controller) withGrantedFinalizers(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	if !c.finalizers.Denied() {
		return pv
	}
	bare := pv.DeepCopy()
	bare.Finalizers, _ = cluster.RemoveFinalizer(bare.Finalizers, wellknown.FinalizerPV)
	return bare
}
