package deleter

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

const (
	// quietWait is how long a deletion waits for other work of this process without an event. Short waits are normal.
	quietWait = 5 * time.Second
	// pollInterval is how often such a deletion looks whether that work has ended, which costs no request.
	pollInterval = time.Second
)

// wait tells the user why a guard holds the volume, and returns when to ask again.
func (c *Controller) wait(ctx context.Context, pv *corev1.PersistentVolume, v guard.Verdict) loop.Result {
	if !v.MayBeDeleting { // claims that wait for this deletion would wait as long as it does
		c.deletions.Idle(pv.UID)
	}
	inDelay := c.delayOf(pv).Holds(time.Now())
	if inDelay {
		c.finalizerQueue.Add(pv.Name) // it records the delay in the PersistentVolume, and then announces it
		c.backlog.grown()
	}
	event, standing := provisioning.EventDeletionWaits(v.Cause), inProgress
	switch {
	case v.Failing:
		event, standing = provisioning.EventDeleteFailed(v.Cause), failing
	case v.Action == guard.AwaitDelay, inDelay:
		standing = delayed
	}
	hasTimer := !v.Until.IsZero()
	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.standing, s.hasTimer, s.backingOff = standing, hasTimer, v.Action == guard.AwaitCluster
	})

	switch {
	case hasTimer:
		return loop.RequeueAfter(time.Until(v.Until))
	case v.Guard.Type == guard.RecordCleared:
		return c.await(ctx, pv, v.Cause)
	case v.Guard.Type == guard.DirectoryUnshared && c.quietTimeLeft(pv) > 0:
		return loop.RequeueAfter(pollInterval)
	}
	if c.reportWait(ctx, pv, event) && v.Failing && v.Action != guard.AwaitDelay {
		klog.FromContext(ctx).Error(v.Cause, "Cannot delete the volume", "class", pv.Spec.StorageClassName)
		c.metrics.failed(pv)
	}
	switch v.Action { //nolint:exhaustive // the others are no waits
	case guard.AwaitDelay:
		return loop.Done() // a change of the annotation or the end of the other PersistentVolume queues it
	case guard.AwaitSidecar:
		return loop.RequeueAfter(pollInterval)
	}
	return loop.Requeue()
}

// await waits for something that queues the PersistentVolume when it ends, and reports it after quietWait.
func (c *Controller) await(ctx context.Context, pv *corev1.PersistentVolume, cause error) loop.Result {
	if left := c.quietTimeLeft(pv); left > 0 {
		return loop.RequeueAfter(left)
	}
	c.reportWait(ctx, pv, provisioning.EventDeletionWaits(cause))
	return loop.Wait()
}

// quietTimeLeft returns how long the deletion may still wait without an event. The first call starts that time.
func (c *Controller) quietTimeLeft(pv *corev1.PersistentVolume) time.Duration {
	s := c.states.update(pv.UID, pv.Name, func(s *state) {
		if s.waitingSince.IsZero() {
			s.waitingSince = time.Now()
		}
	})
	return quietWait - time.Since(s.waitingSince)
}

// reportWait says what the deletion waits for, and returns false if it said the same before.
func (c *Controller) reportWait(ctx context.Context, pv *corev1.PersistentVolume, event provisioning.Event) (isNew bool) {
	c.states.update(pv.UID, pv.Name, func(s *state) {
		isNew, s.reportedWait = s.reportedWait != event.Message, event.Message
	})
	if isNew {
		c.events.Record(pv, event)
		klog.FromContext(ctx).V(2).Info("The deletion waits", "reason", event.Message)
	}
	return isNew
}
