package provisioner

import (
	"context"
	"errors"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// errNameTaken means that the volume of an orphaned operation can get no PersistentVolume.
var errNameTaken = errors.New("a PersistentVolume with its name has another volume")

// savePV creates the PersistentVolume of the claim's operation.
func (c *Controller) savePV(ctx context.Context, claim *corev1.PersistentVolumeClaim) provisioning.Input {
	s, ok := c.states.get(claim.UID).(provisioning.Unsaved)
	if !ok {
		return nil
	}
	orphaned, err := c.isOrphaned(ctx, s)
	if err == nil && orphaned {
		err = c.checkHandleFree(ctx, s)
	}
	pv := s.PV
	if s.Retains(orphaned) {
		pv = pv.DeepCopy()
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		pv.Finalizers, _ = cluster.RemoveFinalizer(pv.Finalizers, wellknown.FinalizerPV)
	}
	if err == nil {
		err = c.createPV(ctx, pv, orphaned)
	}
	if err != nil {
		return c.saveFailed(ctx, s, orphaned, err)
	}
	klog.FromContext(ctx).V(2).Info("Saved PersistentVolume", "PV", klog.KObj(pv))
	in := c.saved(s)
	in.Retained, in.Orphaned = pv != s.PV, orphaned
	return in
}

// isOrphaned reports whether the claim has no use for the PersistentVolume. If that decides about data, it asks the API
// server.
func (c *Controller) isOrphaned(ctx context.Context, s provisioning.Unsaved) (_ bool, err error) {
	known := s.Plan.Claim
	claim := c.informers.ClaimByUID(known.UID)
	if s.Progress.Unattended {
		claim, err = c.reader.Claim(ctx, known.Namespace, known.Name, known.UID)
		return err == nil && provisioning.IsOrphaned(claim), err
	}
	if claim == nil { // the cache of a new leader may not have it yet
		if claim, err = c.currentClaim(ctx, known); err != nil {
			return false, err
		}
	}
	boundToIt := claim != nil && claim.DeletionTimestamp == nil && claim.Spec.VolumeName == s.PV.Name
	return provisioning.IsOrphaned(claim) && !boundToIt, nil
}

// checkHandleFree returns provisioning.ErrVolumeInUse if a PersistentVolume with another name has the volume.
func (c *Controller) checkHandleFree(ctx context.Context, s provisioning.Unsaved) error {
	others, err := c.reader.OtherPVs(ctx, s.Handle, s.PV.Name)
	if len(others) > 0 {
		return provisioning.InUseBy(others[0].Name, s.Handle)
	}
	return err
}

// saveFailed counts a PersistentVolume that is not saved, and returns the input for the error.
func (c *Controller) saveFailed(
	ctx context.Context, s provisioning.Unsaved, orphaned bool, err error,
) provisioning.Input {
	trace.Fail(ctx, err)
	c.metrics.saveFailed.Inc()
	switch {
	case errors.Is(err, provisioning.ErrVolumeInUse):
		c.metrics.attemptFailed(s.Plan.Claim, provisioning.ReasonBadVolume)
		return provisioning.VolumeInUse{Err: err}
	case errors.Is(err, errNameTaken):
		return provisioning.Abandoned{
			Reason: provisioning.ReportFailed, Cause: fmt.Sprintf("its handle is %q, and %v", s.Handle, err),
		}
	}
	klog.FromContext(ctx).Error(err, "Cannot save PersistentVolume, trying again", "PV", klog.KObj(s.PV))
	if errors.Is(err, provisioning.ErrExtraVolume) {
		return provisioning.VolumeExtra{Err: err}
	}
	return provisioning.PVRefused{
		Err: err, Unwanted: c.isUnwanted(ctx, s, err), Invalid: apierrors.IsInvalid(err), Orphaned: orphaned,
	}
}

// saved counts a saved PersistentVolume and returns the input for it.
func (c *Controller) saved(s provisioning.Unsaved) provisioning.PVExists {
	c.operations.VolumeSaved(s.PV.Name)
	c.metrics.saved(s.Plan)
	return provisioning.PVExists{Name: s.PV.Name, Claim: c.informers.ClaimByUID(s.Plan.Claim.UID)}
}

// isUnwanted reports whether a PersistentVolume that the API server has rejected with err would be deleted at once with
// its volume: the claim is deleted according to the API server, and the reclaim policy is Delete. It returns false if
// err is temporary or the PersistentVolume exists.
func (c *Controller) isUnwanted(ctx context.Context, s provisioning.Unsaved, err error) bool {
	// A 404 for a create comes from something in front of the API server, which would also report the claim as gone.
	if !apierr.Refused(err) || apierrors.IsNotFound(err) ||
		s.PV.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
		return false
	}
	claim, err := c.reader.Claim(ctx, s.Plan.Claim.Namespace, s.Plan.Claim.Name, s.Plan.Claim.UID)
	if err != nil || (claim != nil && claim.DeletionTimestamp == nil) {
		return false
	}
	// An earlier request may have succeeded although its response was lost.
	pv, err := c.reader.PV(ctx, s.PV.Name)
	return err == nil && pv == nil
}

// createPV creates the PersistentVolume. It also returns nil if the PersistentVolume exists already, for the same claim
// and volume.
func (c *Controller) createPV(ctx context.Context, pv *corev1.PersistentVolume, orphaned bool) error {
	_, err := c.client.CoreV1().PersistentVolumes().Create(ctx, c.withGrantedFinalizers(pv), metav1.CreateOptions{})
	if !apierrors.IsAlreadyExists(err) {
		return err
	}
	live, readErr := c.reader.PV(ctx, pv.Name)
	switch {
	case readErr != nil:
		return fmt.Errorf("%w; and %w", err, readErr)
	case live == nil:
		return err
	}
	return c.compareExisting(pv, live, orphaned)
}

// compareExisting returns nil if live, which has the name of pv, stands for it. Otherwise the error says what becomes
// of the volume of pv.
func (c *Controller) compareExisting(pv, live *corev1.PersistentVolume, orphaned bool) error {
	reader := c.reader
	handle, liveHandle := reader.HandleOf(pv), reader.HandleOf(live)
	sameClaim := c.settings.IsVolumeOf(live, pv.Spec.ClaimRef.UID, "", reader.Translator)
	deleted := live.DeletionTimestamp != nil
	// An in-tree source may not keep the handle as the driver has returned it.
	sameVolume := liveHandle == handle || sameClaim && (live.Spec.CSI == nil || pv.Spec.CSI == nil)
	switch {
	case liveHandle == "" && !sameClaim: // of another driver
	case reader.OnOtherNode(live) && isAccessible(pv, reader.NodeTopology):
		return fmt.Errorf("%w: PersistentVolume %s is on another node", provisioning.ErrExtraVolume, pv.Name)
	case sameVolume && sameClaim && !deleted:
		return nil
	case sameVolume && sameClaim && !orphaned && isStranded(live):
		return fmt.Errorf("PersistentVolume %s is being deleted and its volume is not", pv.Name)
	case sameVolume:
		return fmt.Errorf("%w: PersistentVolume %s is being deleted or for another claim",
			provisioning.ErrVolumeInUse, pv.Name)
	case orphaned:
		return errNameTaken
	case sameClaim && !deleted:
		return fmt.Errorf("%w: PersistentVolume %s has the handle %q, not %q",
			provisioning.ErrExtraVolume, pv.Name, liveHandle, handle)
	}
	return fmt.Errorf("PersistentVolume %s exists and is for another volume, or is being deleted", pv.Name)
}

// isAccessible reports whether the node with that topology is known to reach the volume.
func isAccessible(pv *corev1.PersistentVolume, node *csi.Topology) bool {
	accessible, err := topology.Accessible(pv.Spec.NodeAffinity, node)
	return err == nil && accessible
}

// isStranded reports whether a volume loses its PersistentVolume although nobody has retained it. Its claim needs
// another one.
func isStranded(pv *corev1.PersistentVolume) bool {
	return volume.DeletedWithoutVolume(pv) && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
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

// deleteUnsaved deletes a volume that gets no PersistentVolume. extra is true if another process has created a volume
// for the claim.
func (c *Controller) deleteUnsaved(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, extra bool,
) provisioning.Input {
	s, ok := c.states.get(claim.UID).(provisioning.Unsaved)
	if !ok {
		return nil
	}
	secret, err := c.readSecret(ctx, s.Plan)
	if err == nil {
		_, err = c.deleteUnused(c.withMigrated(ctx, s.Plan.Translated), s.Plan, s.Handle, cluster.SecretValues(secret))
	}
	switch {
	case errors.Is(err, provisioning.ErrVolumeInUse):
		return provisioning.VolumeInUse{Err: err}
	case err != nil:
		klog.FromContext(ctx).Error(err, "Cannot delete a volume that gets no PersistentVolume, trying again",
			"PV", klog.KObj(s.PV))
	default:
		klog.FromContext(ctx).Info("Deleted a volume that gets no PersistentVolume", "PV", klog.KObj(s.PV))
		if extra {
			c.metrics.extraVolumes.Inc()
		}
	}
	return provisioning.VolumeDeleted{Err: err}
}

// syncUnsaved processes a key of the queue of unsaved PersistentVolumes. The key is the UID of the claim.
func (c *Controller) syncUnsaved(ctx context.Context, uid types.UID) loop.Result {
	return c.withVolumeLock(ctx, uid, c.unsaved.Add, func() loop.Result {
		next := c.saveAgain(ctx, uid)
		if _, unsaved := c.states.get(uid).(provisioning.Unsaved); unsaved {
			return next
		}
		if next != loop.Done() { // the queue of claims continues
			c.claims.AddAfter(uid, max(next.Delay(), c.retryStart))
		}
		return loop.Done()
	})
}

// saveAgain tries again to save the PersistentVolume of the claim, if it is unsaved.
func (c *Controller) saveAgain(ctx context.Context, uid types.UID) loop.Result {
	s, ok := c.states.get(uid).(provisioning.Unsaved)
	if !ok {
		return loop.Done()
	}
	claim := s.Plan.Claim
	ctx, span := c.claimSpan(ctx, spanSave, claim)
	defer span.End()
	if in := c.mustEnd(ctx, s.Plan); in != nil {
		return c.step(ctx, claim, in)
	}
	return c.step(ctx, claim, c.savePV(ctx, claim))
}

// PVExists must be called before a PersistentVolume is deleted. It ends the operation of its volume, which would create
// the volume or the PersistentVolume again afterwards. The caller holds the lock of the volume.
func (c *Controller) PVExists(ctx context.Context, pv *corev1.PersistentVolume) {
	if pv.Spec.ClaimRef == nil || !c.isOwnPV(pv) {
		return
	}
	c.operations.VolumeSaved(pv.Name)
	uid := pv.Spec.ClaimRef.UID
	state := c.states.get(uid)
	open, isOpen := state.(provisioning.Uncertain)
	unsaved, isUnsaved := state.(provisioning.Unsaved)
	switch op, recovered := c.recovered.get(uid); {
	case isOpen && open.Plan.VolumeName() == pv.Name:
		c.step(ctx, open.Plan.Claim, provisioning.PVExists{Name: pv.Name})
	case isUnsaved && unsaved.PV.Name == pv.Name &&
		c.settings.IsVolumeOf(pv, uid, provisioning.CSIHandle(unsaved.PV), c.translator):
		c.step(ctx, unsaved.Plan.Claim, c.saved(unsaved))
	case recovered && op.VolumeName == pv.Name && !provisioning.Outstanding(state):
		c.resumeRecovered(ctx, op, pv)
	default:
		return
	}
	c.claims.Add(uid)
}
