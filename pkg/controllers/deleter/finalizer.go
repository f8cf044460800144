package deleter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// anyVersion is the resource version that makes removePV unconditional.
const anyVersion = ""

// errOtherVersion is the result of a write that was meant only for the version of a PersistentVolume that was judged.
var errOtherVersion = errors.New("it has changed since it was judged")

// removePV deletes the object, if it has that resource version, and removes the protection finalizer from it, each once.
func (c *Controller) removePV(ctx context.Context, pv *corev1.PersistentVolume, version string) error {
	if c.states.get(pv.UID).object == objectExists && pv.DeletionTimestamp == nil {
		if err := c.deletePV(ctx, pv, version); err != nil {
			return fmt.Errorf("delete PersistentVolume: %w", err)
		}
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = objectDeleted })
	if !slices.Contains(pv.Finalizers, wellknown.FinalizerPV) {
		if c.pvFinalizers.Denied() {
			return nil
		}
		// This process or the instance of another node may have added the finalizer since pv was cached. No one can add it
		// now: the API server rejects new finalizers on an object that is being deleted.
		live, err := c.reader.LivePV(ctx, pv)
		if err != nil || live == nil || !slices.Contains(live.Finalizers, wellknown.FinalizerPV) {
			return err
		}
	}
	return c.pvFinalizers.Write(ctx, c.client, cluster.FinalizerPatch{
		PV: pv.Name, UID: pv.UID, Finalizer: wellknown.FinalizerPV, Remove: true,
	})
}

// deletePV deletes the object. It returns nil if the object does not exist any more.
func (c *Controller) deletePV(ctx context.Context, pv *corev1.PersistentVolume, version string) error {
	err := c.pvAccess.Do(ctx, "delete", func() error {
		same := metav1.NewUIDPreconditions(string(pv.UID))
		if version != anyVersion {
			same.ResourceVersion = &version
		}
		return c.client.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, metav1.DeleteOptions{Preconditions: same})
	})
	if apierrors.IsConflict(err) {
		// Either an object with another UID has the name now, or an admission webhook has denied the request.
		live, readErr := c.reader.LivePV(ctx, pv)
		switch {
		case readErr != nil:
			return fmt.Errorf("%w; and %w", err, readErr)
		case live == nil:
			return nil
		case version != anyVersion && live.ResourceVersion != version:
			return errOtherVersion
		}
	}
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// handlePVError reports an error of removePV and returns when to try again. A missing permission is reported once;
// retryDenied queues the PersistentVolume when it is granted.
func (c *Controller) handlePVError(ctx context.Context, pv *corev1.PersistentVolume, err error) loop.Result {
	trace.Fail(ctx, err)
	reported, denied := c.states.get(pv.UID).removalDenied, errors.Is(err, cluster.ErrNotGranted)
	c.states.update(pv.UID, pv.Name, func(s *state) { s.removalDenied, s.standing = denied, failing })
	if !denied || !reported {
		c.metrics.failed(pv)
		klog.FromContext(ctx).Error(err, "Deleted the volume, but cannot remove its PersistentVolume, trying again")
		c.events.Record(pv, provisioning.EventPVNotRemoved(err))
	}
	if denied {
		return loop.Wait()
	}
	return loop.Requeue()
}

// syncFinalizer adds the protection finalizer to the PersistentVolume with that name or removes it, as
// volume.NeededFinalizerChange or its delete delay decides, and writes its copies. The request has the resource version
// of the cached object. It fails if the object has changed, for instance its reclaim policy, and the next sync decides again.
func (c *Controller) syncFinalizer(ctx context.Context, name string) loop.Result {
	pv := c.cache.PV(name)
	if pv == nil || !c.settings.OursPV(pv) {
		c.promises.forget(name)
		return loop.Done()
	}
	defer c.forgetDeleted(pv)
	ctx = klog.NewContext(ctx, klog.LoggerWithValues(klog.FromContext(ctx), "PV", klog.KObj(pv)))
	class := c.classOf(pv)
	// The cached class may be older than a longer delay that an administrator has put on the PersistentVolume.
	if wanted, annotated := delayOfClass(class); annotated && isLonger(pv.Annotations[wellknown.AnnDeleteDelay], wanted) {
		var err error
		if class, err = c.liveClass(ctx, pv); err != nil {
			klog.FromContext(ctx).Error(err, "Cannot read the delete delay of the StorageClass, trying again")
			return loop.Requeue()
		}
	}
	missing := c.promise(pv, class)
	if delay := c.delayOf(pv, class); delay.Holds(time.Now()) {
		return c.protectDelayed(ctx, pv, delay, missing)
	}
	change := volume.NeededFinalizerChange(pv)
	needsCopies := missing != copies{} && !volume.ShouldDelete(pv) // A volume that is due needs none any more.
	switch {
	case change == volume.KeepFinalizer && !needsCopies:
		return loop.Done()
	case change != volume.KeepFinalizer && !c.recordCleared(klog.FromContext(ctx), pv):
		return loop.Requeue()
	}
	next, _ := c.changeFinalizer(ctx, pv, change, missing)
	return next
}

// changeFinalizer returns the result for the key, and why the finalizer is unchanged, which is already reported.
// The same request writes the copies.
func (c *Controller) changeFinalizer(
	ctx context.Context, pv *corev1.PersistentVolume, change volume.FinalizerChange, missing copies,
) (loop.Result, error) {
	logger := klog.LoggerWithValues(klog.FromContext(ctx), "change", change.String())
	patch := cluster.FinalizerPatch{
		PV: pv.Name, UID: pv.UID, ResourceVersion: pv.ResourceVersion, DeleteDelay: missing.delay, Directory: missing.directory,
	}
	if change != volume.KeepFinalizer {
		patch.Finalizer, patch.Remove = wellknown.FinalizerPV, change == volume.RemoveFinalizer
	}
	client := c.background
	if missing != (copies{}) { // Until they are written, a restart can lose them, so they take the faster client.
		client = c.client
	}
	err := c.pvFinalizers.Write(ctx, client, patch)
	deleted := change == volume.RemoveFinalizer && pv.DeletionTimestamp != nil
	switch {
	case errors.Is(err, cluster.ErrGone):
		return loop.Done(), err
	case errors.Is(err, cluster.ErrNotGranted):
		reported := c.states.get(pv.UID).denialReported
		c.states.update(pv.UID, pv.Name, func(s *state) { s.finalizerDenied, s.denialReported = true, reported || deleted })
		if deleted && !reported {
			logger.Error(err, "Cannot remove the finalizer of a PersistentVolume that is being deleted")
			c.events.Record(pv, provisioning.EventFinalizerNotRemoved(err))
		}
		return loop.Wait(), err
	case apierrors.IsConflict(err):
		logger.V(4).Info("The PersistentVolume has changed, trying again", "err", err)
		return loop.Requeue(), err
	case err != nil:
		logger.Error(err, "Cannot change the finalizer, trying again")
		return loop.Requeue(), err
	}
	if c.states.get(pv.UID).finalizerDenied {
		c.states.update(pv.UID, pv.Name, func(s *state) { s.finalizerDenied = false })
	}
	logger.V(2).Info("Changed the finalizer")
	if deleted && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
		c.operations.ReportPV(ctx, pv, provisioning.ReportKept, eventUnbound(c.reader.VolumeOf(pv)))
	}
	return loop.Done(), nil
}

// recordCleared reports whether a PersistentVolume may lose the finalizer as far as operations are concerned. One that
// was changed to Retain must outlive the record of its creation, from which a later process would save it again, with
// Delete.
func (c *Controller) recordCleared(logger klog.Logger, pv *corev1.PersistentVolume) bool {
	if pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
		return true
	}
	err := c.operations.Retain(pv)
	if err == nil {
		return true
	}
	logger.V(2).Info("The finalizer stays for now", "err", err)
	const usualWait = 5 * time.Second
	if pv.DeletionTimestamp != nil && time.Since(pv.DeletionTimestamp.Time) > usualWait {
		c.events.Record(pv, provisioning.EventFinalizerNotRemoved(err))
	}
	return false
}

// retryDenied queues the PersistentVolumes that waited for a permission which is not denied any more.
func (c *Controller) retryDenied() {
	mayDelete, mayChange := c.pvAccess.Refusal("delete") == nil, c.pvFinalizers.Refusal() == nil
	for _, name := range c.states.where(func(s state) bool {
		return s.removalDenied && (s.object == objectExists && mayDelete || s.object == objectDeleted && mayChange)
	}) {
		c.queue.Add(name)
	}
	if mayChange {
		for _, name := range c.states.where(func(s state) bool { return s.finalizerDenied }) {
			c.finalizerQueue.Add(name)
		}
	}
}
