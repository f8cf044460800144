package deleter

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file handles a released PersistentVolume (PV) whose volume must not be deleted yet.

const (
	// quietWait is how long a deletion waits for other work of this process before it records an
	// event. Short waits are normal.
	quietWait = 5 * time.Second
	// pollInterval is how often the caches are checked if no informer event will end a wait.
	pollInterval = time.Second
	// remindEvery is how often a wait that needs a repair repeats its event, which expires in an hour.
	remindEvery = 30 * time.Minute
)

// lockHeld is the verdict while another worker has locked the volume. Unlocking queues the PV again.
var lockHeld = judgement{Verdict: guard.Verdict{
	Action:        guard.AwaitSidecar,
	MayBeDeleting: true,
	Cause:         errors.New("the deletion waits for another call to the driver for a volume of this name"),
}}

// wait tells the user why a guard blocks the deletion, and returns when to check again.
func (c *Controller) wait(ctx context.Context, pv *corev1.PersistentVolume, judged judgement) loop.Result {
	inDelay := c.protector.IsInDelay(pv)
	standing := standingDuring(judged.Verdict, inDelay)
	next := c.nextLook(pv, judged)
	// onClass skips PVs that are backing off, but a changed class must reach those that are in a delay.
	backingOff := next == loop.Requeue() && judged.Action != guard.AwaitDelay

	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.standing = standing
		s.backingOff = backingOff
	})
	if !judged.MayBeDeleting { // Otherwise a claim would wait for a deletion that no process can have begun.
		c.deletions.Idle(pv.UID)
	}
	if inDelay {
		c.protector.OnDelayed(pv)
	}

	c.reportWait(ctx, pv, judged)
	c.subscribeToTwin(pv, judged)
	return next
}

// standingDuring returns how the gauges count a volume that waits.
func standingDuring(wait guard.Verdict, inDelay bool) standing {
	switch {
	case wait.Failing:
		return failing
	case wait.Action == guard.AwaitDelay, inDelay:
		return delayed
	}
	return inProgress
}

// subscribeToTwin arranges for pv to be queued when the twin that it waits for changes, if there is
// one. A twin is another volume with the same handle or directory.
func (c *Controller) subscribeToTwin(pv *corev1.PersistentVolume, j judgement) {
	if j.Twin == nil || j.Twin.PV == nil {
		return
	}
	c.setAwaited(pv, j.Twin.PV.UID)
	if c.hasChangedInCache(j.Twin.PV.UID, j.cachedTwins) {
		// The twin's event may have arrived before the subscription.
		c.queue.Add(pv.Name)
	}
}

// setAwaited records the UID of the object that the deletion waits for. An empty UID clears it.
func (c *Controller) setAwaited(pv *corev1.PersistentVolume, object types.UID) {
	c.states.update(pv.UID, pv.Name, func(s *state) { s.wakeUps.awaited = object })
}

// nextLook returns when a volume that waits is judged again, unless an event comes first.
func (c *Controller) nextLook(pv *corev1.PersistentVolume, j judgement) loop.Result {
	// No event tells the deleter that other work of this process has ended, or that a pending PVC can
	// no longer get the volume back. Nor does it get the events of a hand-written NFS PV.
	hasForeignTwin := j.Twin != nil && j.Twin.Directory.Family == directory.StaticNFS
	endsWithoutEvent := j.Action == guard.AwaitSidecar || j.Reason == guard.ReasonRebind || hasForeignTwin
	switch {
	case !j.Until.IsZero():
		return loop.RequeueAfter(time.Until(j.Until))
	case endsWithoutEvent && !j.live:
		return loop.RequeueAfter(pollInterval)
	}
	return c.backoff(pv)
}

// hasChangedInCache reports whether the twin with that UID has changed in the cache, or has left it.
// before must come from the cache too, which may be behind the API server.
func (c *Controller) hasChangedInCache(uid types.UID, before []*guard.Twin) bool {
	return slices.ContainsFunc(before, func(twin *guard.Twin) bool {
		if twin.PV == nil || twin.PV.UID != uid {
			return false
		}
		now := c.reader.CachedPV(twin.PV)
		return now == nil || now.ResourceVersion != twin.PV.ResourceVersion
	})
}

// reportWait records an event that says what the deletion waits for, unless that would repeat the
// last one and no reminder is due.
func (c *Controller) reportWait(ctx context.Context, pv *corev1.PersistentVolume, judged judgement) {
	verdict := judged.Verdict
	if verdict.InOwnDelay() && judged.facts.Postponement > 0 {
		klog.FromContext(ctx).V(2).Info(
			"The clock of this node is ahead of the API server's, so the delete delay ends later by the local clock",
			"by", judged.facts.Postponement.Round(time.Second))
	}

	event := provisioning.EventDeletionWaits(verdict.Cause)
	switch {
	case verdict.Warns:
		event = provisioning.EventDeleteFailed(verdict.Cause)
	case verdict.InOwnDelay(): // Package protector records a more detailed event.
		return
	case verdict.Action == guard.AwaitSidecar && c.isShortWait(pv):
		return
	}

	progress := c.states.get(pv.UID)
	needsRepair := verdict.Action == guard.AwaitCluster || verdict.Failing
	isReminderDue := needsRepair && time.Since(progress.reportedAt) >= remindEvery
	if progress.reportedWait != event.Message || isReminderDue {
		progress = c.states.update(pv.UID, pv.Name, func(s *state) {
			s.reportedWait = event.Message
			s.reportedAt = time.Now()
		})
		c.events.Record(pv, event)
		klog.FromContext(ctx).V(2).Info("The deletion waits", "reason", event.Message)
	}
	if needsRepair { // The backoff may end later than the next reminder.
		c.queue.AddAfter(pv.Name, time.Until(progress.reportedAt.Add(remindEvery)))
	}
}

// isShortWait reports whether the wait is still within quietWait. Its first use starts that time.
func (c *Controller) isShortWait(pv *corev1.PersistentVolume) bool {
	s := c.states.update(pv.UID, pv.Name, func(s *state) { s.waitingSince = cmp.Or(s.waitingSince, time.Now()) })
	return time.Since(s.waitingSince) < quietWait
}
