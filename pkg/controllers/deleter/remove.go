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
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// removalGrace is how long a stop waits for the removal of a PersistentVolume. The next process can do that as well.
const removalGrace = 5 * time.Second

// anyVersion is the resource version that makes removePV unconditional.
const anyVersion = ""

// errOtherVersion is the result of a write that was meant only for the version of a PersistentVolume that was judged.
var errOtherVersion = errors.New("it has changed since it was checked")

// removeDeleted removes the PersistentVolume of a deleted volume. start is when the attempt began.
func (c *Controller) removeDeleted(ctx context.Context, pv *corev1.PersistentVolume, start time.Time) loop.Result {
	removing, cancel := loop.UntilStop(ctx, removalGrace)
	defer cancel()
	if err := c.removePV(removing, pv, anyVersion); err != nil {
		return c.handlePVError(ctx, pv, err)
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = finalizerRemoved })
	c.metrics.deleted(pv, time.Since(start))
	klog.FromContext(ctx).Info("Deleted volume and PersistentVolume")
	return loop.Done()
}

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
