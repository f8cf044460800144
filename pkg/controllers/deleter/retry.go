package deleter

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// handleVolumeError reports why the volume of a released PersistentVolume (PV) wasn't deleted, and
// returns when the workqueue should try again.
func (c *Controller) handleVolumeError(ctx context.Context, pv *corev1.PersistentVolume, err error) loop.Result {
	if errors.Is(err, outcome.ErrPostponed) {
		// The leader's Lease was too old, or lost. The next attempt checks everything again.
		return loop.RequeueAfter(0)
	}
	if errors.Is(err, errOtherVersion) { // The PV has changed. The next attempt judges the new version.
		return c.retry(pv)
	}

	trace.Fail(ctx, err)
	if outcome.Of(err) == outcome.NotOurs { // The PV has changed, or another process is responsible.
		klog.FromContext(ctx).V(4).Info("Not deleting", "reason", err.Error())
		return loop.Done()
	}

	klog.FromContext(ctx).Error(err, "Cannot delete the volume",
		"class", pv.Spec.StorageClassName, "code", outcome.CodeName(err))
	c.metrics.failed(pv)
	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.gaugeStatus = failing
		s.hasFailed = true
		// A later wait is reported again. But if the API server has failed, the retry's check of the
		// caches will fail for the same cause, which this event already names.
		s.reported = reportedWait{at: time.Now(), namesObstacle: apierr.ServerFailed(err)}
	})
	c.events.Record(pv, provisioning.EventDeleteFailed(err))
	return c.retry(pv)
}

// retry records that pv is backing off, and returns the result for another attempt after the backoff.
func (c *Controller) retry(pv *corev1.PersistentVolume) loop.Result {
	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.backingOff = true
		s.waitingSince = time.Time{}
	})
	return c.nextBackoff(pv)
}

// nextBackoff returns the backoff of the queue. While a new PVC waits for this deletion because it
// would get the same data, nextBackoff counts the retry and returns a shorter backoff.
func (c *Controller) nextBackoff(pv *corev1.PersistentVolume) loop.Result {
	if !c.deletions.IsAwaited(pv.UID) {
		c.states.update(pv.UID, pv.Name, func(s *state) { s.awaitedRetries = 0 })
		return loop.Requeue()
	}
	// The PVC waits until the driver confirms the deletion, so the backoff is capped at Spacing. It
	// still grows, so that a driver that keeps responding with Aborted isn't called every second.
	pvState := c.states.update(pv.UID, pv.Name, func(s *state) { s.awaitedRetries++ })
	return loop.RequeueAfter(backoff.Delay(c.retryStart, min(c.retryMax, c.deletions.Spacing()), pvState.awaitedRetries-1))
}

// handlePVError reports an error of removePV, and returns when to try again. A missing permission is
// reported only once, and retryDenied queues the PV when it has been granted.
func (c *Controller) handlePVError(ctx context.Context, pv *corev1.PersistentVolume, err error) loop.Result {
	trace.Fail(ctx, err)
	wasDenied := c.states.get(pv.UID).removalDenied
	isDenied := errors.Is(err, cluster.ErrNotGranted)
	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.removalDenied = isDenied
		s.gaugeStatus = failing
	})

	if !isDenied || !wasDenied {
		c.metrics.failed(pv)
		klog.FromContext(ctx).Error(err, "Deleted the volume, but cannot remove its PersistentVolume, trying again")
		c.events.Record(pv, provisioning.EventPVNotRemoved(err))
	}
	if isDenied {
		return loop.Wait() // retryDenied queues the PV.
	}
	return loop.Requeue()
}

// retryDenied queues the PVs whose removal needed a permission that is no longer denied.
func (c *Controller) retryDenied() {
	mayDelete := c.pvAccess.Refusal("delete") == nil
	mayChangeFinalizer := c.pvFinalizers.Refusal() == nil
	for _, name := range c.states.where(func(s state) bool {
		return s.removalDenied && (s.object == objectExists && mayDelete || // The PV still has to be deleted.
			s.object == objectDeleted && mayChangeFinalizer) // Only its finalizer remains.
	}) {
		c.queue.Add(name)
	}
	if mayChangeFinalizer {
		c.protector.RetryDenied()
	}
}
