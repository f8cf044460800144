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

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// removalGrace is how long a shutdown waits for the removal of a PersistentVolume (PV) from the API
// server. It is short, because the next process can finish the removal.
const removalGrace = 5 * time.Second

// anyVersion is the resource version that makes removePV unconditional.
const anyVersion = ""

// errOtherVersion means that a write was rejected because the PV has changed since it was checked.
var errOtherVersion = errors.New("it has changed since it was checked")

// removePVAfterVolume removes the PersistentVolume of a deleted volume. start is when the attempt began.
func (c *Controller) removePVAfterVolume(ctx context.Context, pv *corev1.PersistentVolume, start time.Time) loop.Result {
	removeCtx, cancel := loop.UntilAfterStop(ctx, removalGrace)
	defer cancel()
	if err := c.removePV(removeCtx, pv, anyVersion); err != nil {
		return c.handlePVError(ctx, pv, err)
	}

	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = finalizerRemoved })
	c.metrics.deleted(pv, time.Since(start))
	klog.FromContext(ctx).Info("Deleted volume and PersistentVolume")
	return loop.Done()
}

// removePV deletes the PV if it has that resource version, and then removes the sidecar's finalizer.
// It skips the DELETE request if the PV is already being deleted.
func (c *Controller) removePV(ctx context.Context, pv *corev1.PersistentVolume, version string) error {
	if c.states.get(pv.UID).object == objectExists && pv.DeletionTimestamp == nil {
		if err := c.deletePV(ctx, pv, version); err != nil {
			return fmt.Errorf("delete PersistentVolume: %w", err)
		}
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = objectDeleted })

	if !slices.Contains(pv.Finalizers, wellknown.FinalizerPV) {
		if c.pvFinalizers.Denied() { // The sidecar has no permission to write finalizers.
			return nil
		}
		// This process or another node's sidecar may have added the finalizer since pv was cached.
		// One read is enough to find out, because the API server rejects new finalizers on a
		// Terminating object.
		live, err := c.reader.LivePV(ctx, pv)
		if err != nil || live == nil || !slices.Contains(live.Finalizers, wellknown.FinalizerPV) {
			return err
		}
	}
	return c.pvFinalizers.Write(ctx, c.client, cluster.FinalizerPatch{
		PV: pv.Name, UID: pv.UID, Finalizer: wellknown.FinalizerPV, Remove: true,
	})
}

// deletePV sends the DELETE request. It returns nil if the PV no longer exists.
func (c *Controller) deletePV(ctx context.Context, pv *corev1.PersistentVolume, version string) error {
	err := c.pvAccess.Do(ctx, "delete", func() error {
		sameObject := metav1.NewUIDPreconditions(string(pv.UID))
		if version != anyVersion {
			sameObject.ResourceVersion = &version
		}
		return c.client.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, metav1.DeleteOptions{Preconditions: sameObject})
	})

	if apierrors.IsConflict(err) {
		// Either a precondition has failed, or an admission webhook has denied the request.
		live, readErr := c.reader.LivePV(ctx, pv)
		switch {
		case readErr != nil:
			return fmt.Errorf("%w; and %w", err, readErr)
		case live == nil: // No PV has this UID anymore.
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
