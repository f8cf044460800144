package provisioner

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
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

// saveFailed logs and counts a PersistentVolume that is not saved.
func (c *Controller) saveFailed(ctx context.Context, s provisioning.Unsaved, result provisioning.Input) {
	c.metrics.saveFailed.Inc()
	logger := volumeLogger(ctx, s.PV.Name, s.Handle)
	retry := func(err error) {
		trace.Fail(ctx, err)
		logger.Error(err, "Cannot save PersistentVolume, trying again")
	}
	switch result := result.(type) {
	case provisioning.PVRefused:
		retry(result.Err)
	case provisioning.VolumeExtra:
		retry(result.Err)
	case provisioning.VolumeInUse:
		trace.Fail(ctx, result.Err)
		logger.Error(result.Err, "Not saving the PersistentVolume, because its volume belongs to another one")
		c.metrics.attemptFailed(s.Plan.Claim, provisioning.ReasonBadVolume)
	case provisioning.Abandoned:
		trace.Fail(ctx, errors.New(result.Cause))
	}
}

// saved counts a saved PersistentVolume and returns the input for it.
func (c *Controller) saved(p *pass, s provisioning.Unsaved) provisioning.PVExists {
	c.operations.VolumeSaved(s.PV.Name)
	c.metrics.saved(s.Plan)
	return provisioning.PVExists{Name: s.PV.Name, Claim: p.cached}
}

// isUnwanted is Unsaved.IsUnwanted for a PersistentVolume that the API server has rejected with err. It returns false
// if err is temporary, if the PersistentVolume exists, or if that is unknown.
func (c *Controller) isUnwanted(ctx context.Context, p *pass, s provisioning.Unsaved, err error) bool {
	// A 404 for a create comes from something in front of the API server, which would also report the claim as gone.
	if !apierr.Refused(err) || apierrors.IsNotFound(err) {
		return false
	}
	if !s.IsUnwanted(p.cached) { // If the cache is behind, a later retry sees the deletion.
		return false
	}
	if claim, err := c.liveClaim(ctx, p); err != nil || !s.IsUnwanted(claim) {
		return false
	}
	// An earlier request may have succeeded although its response was lost.
	pv, err := c.reader.PV(ctx, s.PV.Name)
	return err == nil && pv == nil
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

// syncUnsaved processes a key of the queue of unsaved PersistentVolumes. The key is the UID of the claim.
func (c *Controller) syncUnsaved(ctx context.Context, uid types.UID) loop.Result {
	return c.withPass(ctx, uid, c.unsaved.Add, func(p *pass) loop.Result {
		c.saveOrder.remove(uid)
		next := c.saveAgain(ctx, p)
		if _, unsaved := p.state.(provisioning.Unsaved); unsaved {
			c.saveLimit.countFailure()
			c.saveOrder.add(p.claim)
			return next
		}

		if _, saved := p.state.(provisioning.Saved); saved {
			for _, neighbor := range c.saveOrder.moveAhead(p.claim.Namespace) {
				c.unsaved.Add(neighbor)
			}
		}
		if next != loop.Done() { // the queue of claims continues
			c.claims.AddAfter(uid, max(next.Delay(), c.retryStart))
		}
		return loop.Done()
	})
}

// unsavedFlowOf is flowOf for the queue of unsaved PersistentVolumes.
func (c *Controller) unsavedFlowOf(uid types.UID) loop.Flow {
	if c.saveOrder.isAhead(uid) {
		return loop.Flow{Class: string(uid)} // In a class of its own, it waits for no other namespace.
	}
	return c.flowOf(uid)
}

// saveAgain tries again to save the PersistentVolume of the claim, if it is unsaved.
func (c *Controller) saveAgain(ctx context.Context, p *pass) loop.Result {
	s, ok := p.state.(provisioning.Unsaved)
	if !ok {
		return loop.Done()
	}
	ctx, span := c.claimSpan(withClaim(ctx, klog.KObj(p.claim)), spanSave, p)
	defer span.End()
	c.operations.Confirm(ctx, p.uid)
	if in := c.mustEnd(ctx, p); in != nil {
		return c.step(ctx, p, in)
	}

	in := c.savePV(ctx, p)
	if refused, ok := in.(provisioning.PVRefused); ok && apierr.Refused(refused.Err) {
		in = cmp.Or(c.correctedClass(ctx, p, s), in)
	}
	return c.step(ctx, p, in)
}

// correctedClass returns the input that reopens the operation of a rejected PersistentVolume, or nil.
// The PersistentVolume isn't retried meanwhile, so the claim must be able to send a request with a changed class.
func (c *Controller) correctedClass(ctx context.Context, p *pass, s provisioning.Unsaved) provisioning.Input {
	class := c.reader.ServedClass(s.Plan.Class.Name)
	if !s.Plan.ClassChanged(class) {
		return nil
	}

	ctx, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	claim, err := c.liveClaim(ctx, p)
	if err != nil || provisioning.StandingOf(s.Plan, claim, class, c.node) != provisioning.Living {
		return nil
	}
	// Admission rejects a create before it would show that the name is taken. That PersistentVolume
	// would end an open operation, even if it has another volume.
	if pv, err := c.reader.PV(ctx, s.PV.Name); err != nil || pv != nil {
		return nil
	}

	if in := c.replan(ctx, s.Plan, claim, class); in.Plan != nil {
		return in
	}
	return nil
}

// PVExists must be called before a PersistentVolume is deleted. It ends the operation of its volume, which would create
// the volume or the PersistentVolume again afterwards. The caller holds the lock of the volume.
func (c *Controller) PVExists(ctx context.Context, pv *corev1.PersistentVolume) {
	if pv.Spec.ClaimRef == nil || !c.instance.Owns(pv) {
		return
	}
	c.operations.VolumeSaved(pv.Name)
	uid := pv.Spec.ClaimRef.UID
	p := c.newPass(uid)
	open, isOpen := p.state.(provisioning.Uncertain)
	unsaved, isUnsaved := p.state.(provisioning.Unsaved)
	switch op, recovered := c.states.Recovered.Get(uid); {
	case isOpen && open.Plan.VolumeName() == pv.Name:
		c.step(ctx, p, provisioning.PVExists{Name: pv.Name})
	case isUnsaved && unsaved.PV.Name == pv.Name &&
		c.settings.IsVolumeOf(pv, uid, provisioning.CSIHandle(unsaved.PV), c.translator):
		c.step(ctx, p, c.saved(p, unsaved))
	case recovered && op.VolumeName == pv.Name && !provisioning.Outstanding(p.state):
		c.resumeRecovered(ctx, p, op, pv)
	default:
		return
	}
	c.claims.Add(uid)
}
