package deleter

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// anyVersion is the resource version that makes removePV unconditional.
const anyVersion = ""

// errOtherVersion is the result of a write that was meant only for the version of a PersistentVolume that was judged.
var errOtherVersion = errors.New("it has changed since it was checked")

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

// retryDenied queues the PersistentVolumes that waited for a permission which is not denied any more.
func (c *Controller) retryDenied() {
	mayDelete, mayChange := c.pvAccess.Refusal("delete") == nil, c.pvFinalizers.Refusal() == nil
	for _, name := range c.states.where(func(s state) bool {
		return s.removalDenied && (s.object == objectExists && mayDelete || s.object == objectDeleted && mayChange)
	}) {
		c.queue.Add(name)
	}
	if mayChange {
		c.protector.retryDenied()
	}
}
