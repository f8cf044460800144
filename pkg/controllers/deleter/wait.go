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

const (
	// quietWait is how long a deletion waits for other work of this process without an event. Short waits are normal.
	quietWait = 5 * time.Second
	// pollInterval is how often such a deletion looks in the caches whether that work has ended.
	pollInterval = time.Second
	// remindEvery is how often the event of a wait that needs a repair is repeated. Events expire after an hour.
	remindEvery = 30 * time.Minute
)

// lockHeld is the wait for the lock of the volume, whose release queues the PersistentVolume.
var lockHeld = judgement{Verdict: guard.Verdict{
	Action: guard.AwaitSidecar, MayBeDeleting: true,
	Cause: errors.New("the deletion waits for another call to the driver for a volume of this name"),
}}

// wait tells the user why a guard holds the volume, and returns when to ask again.
func (c *Controller) wait(ctx context.Context, pv *corev1.PersistentVolume, j judgement) loop.Result {
	inDelay := c.protector.IsInDelay(pv)
	standing := standingDuring(j.Verdict, inDelay)
	next := c.nextLook(pv, j)
	// The backoff of a volume in its delay must not keep a change of the class from it.
	backingOff := next == loop.Requeue() && j.Action != guard.AwaitDelay

	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.standing = standing
		s.backingOff = backingOff
	})
	if !j.MayBeDeleting { // Otherwise a claim would wait for a deletion that no process can have begun.
		c.deletions.Idle(pv.UID)
	}
	if inDelay {
		c.protector.OnDelayed(pv)
	}

	c.reportWait(ctx, pv, j)
	c.subscribeToTwin(pv, j)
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

// subscribeToTwin has pv queued when the twin that holds it changes, if there is one.
func (c *Controller) subscribeToTwin(pv *corev1.PersistentVolume, j judgement) {
	if j.Twin == nil || j.Twin.PV == nil {
		return
	}
	c.setAwaited(pv, j.Twin.PV.UID)
	if c.hasChangedInCache(j.Twin.PV.UID, j.cachedTwins) { // Its event may have come before the line above.
		c.queue.Add(pv.Name)
	}
}

// setAwaited says for which object the deletion waits; empty for none.
func (c *Controller) setAwaited(pv *corev1.PersistentVolume, object types.UID) {
	c.states.update(pv.UID, pv.Name, func(s *state) { s.wakeUps.awaited = object })
}

// nextLook returns when a volume that waits is judged again, unless an event comes first.
func (c *Controller) nextLook(pv *corev1.PersistentVolume, j judgement) loop.Result {
	// No event tells the deleter that other work of this process has ended, or that a pending claim has gone or is passed over.
	// Nor does it get the events of a PersistentVolume that doesn't belong to its driver.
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

// hasChangedInCache reports whether the twin with that UID has got another version in the cache, or has left it. A version
// from the API server would not tell, because the cache may be behind that.
func (c *Controller) hasChangedInCache(uid types.UID, before []*guard.Twin) bool {
	return slices.ContainsFunc(before, func(twin *guard.Twin) bool {
		if twin.PV == nil || twin.PV.UID != uid {
			return false
		}
		now := c.reader.CachedPV(twin.PV)
		return now == nil || now.ResourceVersion != twin.PV.ResourceVersion
	})
}

// reportWait says what the deletion waits for, unless it has said the same before and no reminder is due.
func (c *Controller) reportWait(ctx context.Context, pv *corev1.PersistentVolume, j judgement) {
	v := j.Verdict
	if v.InOwnDelay() && j.facts.Postponement > 0 {
		klog.FromContext(ctx).V(2).Info("The clock of this node is ahead of the API server's, so the delete delay ends later by the local clock",
			"by", j.facts.Postponement.Round(time.Second))
	}

	event := provisioning.EventDeletionWaits(v.Cause)
	switch {
	case v.Warns:
		event = provisioning.EventDeleteFailed(v.Cause)
	case v.InOwnDelay(): // The protector has a better event.
		return
	case v.Action == guard.AwaitSidecar && c.isShortWait(pv):
		return
	}

	s := c.states.get(pv.UID)
	needsRepair := v.Action == guard.AwaitCluster || v.Failing
	isReminderDue := needsRepair && time.Since(s.reportedAt) >= remindEvery
	if s.reportedWait != event.Message || isReminderDue {
		s = c.states.update(pv.UID, pv.Name, func(s *state) {
			s.reportedWait = event.Message
			s.reportedAt = time.Now()
		})
		c.events.Record(pv, event)
		klog.FromContext(ctx).V(2).Info("The deletion waits", "reason", event.Message)
	}
	if needsRepair { // The backoff may be longer.
		c.queue.AddAfter(pv.Name, time.Until(s.reportedAt.Add(remindEvery)))
	}
}

// isShortWait reports whether the deletion may still wait without an event. The first call starts that time.
func (c *Controller) isShortWait(pv *corev1.PersistentVolume) bool {
	s := c.states.update(pv.UID, pv.Name, func(s *state) { s.waitingSince = cmp.Or(s.waitingSince, time.Now()) })
	return time.Since(s.waitingSince) < quietWait
}
