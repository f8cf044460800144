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

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// This file handles a released PersistentVolume (PV) whose volume must not be deleted yet, usually
// because a check in package deleteguard blocks the deletion. The worker reports why, and requeues the PV.

const (
	// quietWait is how long a deletion waits for other work of this process before it records an
	// event. Short waits are normal.
	quietWait = 5 * time.Second
	// pollInterval is how often the caches are checked if no informer event will end a wait.
	pollInterval = time.Second
	// remindEvery is how often the event is repeated if a wait may need a repair. Events expire in an hour.
	remindEvery = 30 * time.Minute
)

// lockHeld is the verdict while another worker has locked the volume. Unlocking queues the PV again.
var lockHeld = judgement{
	Action:        deleteguard.AwaitSidecar,
	MayBeDeleting: true,
	Cause:         errors.New("the deletion waits for another call to the driver for a volume of this name"),
}

// handleWait records and reports why the deletion must wait, and returns when to check again.
func (c *Controller) handleWait(ctx context.Context, pv *corev1.PersistentVolume, judged judgement) loop.Result {
	inDelay := c.protector.IsInDelay(pv)
	status := gaugeStatusOfWait(judged.Verdict, inDelay)
	next := c.requeueForWait(pv, judged)
	// When the delete delay of a class changes, its PVs are queued, except those that are backing
	// off. A PV with the verdict AwaitDelay must see that change, so it doesn't count as backing off.
	backingOff := next == loop.Requeue() && judged.Action != deleteguard.AwaitDelay

	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.gaugeStatus = status
		s.backingOff = backingOff
		s.askedAt = time.Time{} // A check of the caches from before this wait won't count after it.
		if judged.Action != deleteguard.AwaitSidecar {
			s.waitingSince = time.Time{}
		}
	})

	if !judged.MayBeDeleting {
		// New PVCs wait for a volume that an earlier process may still be deleting. This verdict
		// rules out such a deletion, and Idle tells c.deletions so.
		c.deletions.Idle(pv.UID)
	}
	if inDelay {
		c.protector.OnDelayed(pv)
	}

	c.reportWait(ctx, pv, judged)
	c.subscribeToTwin(pv, judged)
	return next
}

// gaugeStatusOfWait returns how the Prometheus gauges count a volume that waits.
func gaugeStatusOfWait(verdict deleteguard.Verdict, inDelay bool) gaugeStatus {
	switch {
	case verdict.Failing:
		return failing
	case verdict.Action == deleteguard.AwaitDelay, inDelay:
		return delayed
	}
	return inProgress
}

// subscribeToTwin arranges for pv to be queued when the twin that it waits for changes, if there is
// one. A twin is another volume with the same handle or directory, or one inside the volume.
func (c *Controller) subscribeToTwin(pv *corev1.PersistentVolume, judged judgement) {
	if judged.Twin == nil || judged.Twin.PV == nil {
		return
	}
	c.setAwaited(pv, judged.Twin.PV.UID)
	if c.hasChangedInCache(judged.Twin.PV.UID, judged.cachedTwins) {
		// The twin has changed since it was judged, so its event may have arrived before setAwaited.
		c.queue.Add(pv.Name)
	}
}

// setAwaited subscribes pv to changes of the object with this UID. An empty UID unsubscribes it.
func (c *Controller) setAwaited(pv *corev1.PersistentVolume, object types.UID) {
	c.states.update(pv.UID, pv.Name, func(s *state) { s.wakeUps.awaited = object })
}

// requeueForWait returns when a waiting volume is judged again, unless an event queues it sooner.
func (c *Controller) requeueForWait(pv *corev1.PersistentVolume, judged judgement) loop.Result {
	// The deleter gets no informer events for a hand-written NFS PV.
	hasStaticNFSTwin := judged.Twin != nil && judged.Twin.Directory.Family == directory.StaticNFS
	endsWithoutEvent := judged.Action == deleteguard.AwaitSidecar || // Other work of this process has to end.
		judged.Reason == deleteguard.ReasonRebind || // A pending PVC may lose its chance to get the volume back.
		hasStaticNFSTwin

	switch {
	case !judged.Until.IsZero():
		return loop.RequeueAfter(time.Until(judged.Until))
	case endsWithoutEvent && !judged.isLive:
		// Polling the caches is free. A verdict from live objects gets the backoff instead, because
		// each new check of it sends requests to the API server.
		return loop.RequeueAfter(pollInterval)
	}
	return c.nextBackoff(pv)
}

// hasChangedInCache reports whether the twin with that UID has changed in the cache, or has left it.
// judgedTwins must come from the cache too, because the cache may be behind the API server.
func (c *Controller) hasChangedInCache(uid types.UID, judgedTwins []*deleteguard.Twin) bool {
	return slices.ContainsFunc(judgedTwins, func(twin *deleteguard.Twin) bool {
		if twin.PV == nil || twin.PV.UID != uid {
			return false
		}
		current := c.reader.CachedPV(twin.PV)
		return current == nil || current.ResourceVersion != twin.PV.ResourceVersion
	})
}

// reportWait says in an event and in the log what the deletion waits for. It doesn't repeat the
// last message, except as a reminder that somebody has to repair the cause. For such a cause, it
// also queues pv for the next reminder.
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
	case verdict.InOwnDelay(): // Package protector records a more detailed event about the delay.
		return
	case verdict.Action == deleteguard.AwaitSidecar && c.trackQuietWait(pv): // A short wait is normal.
		return
	}

	last := c.states.get(pv.UID).reported
	needsRepair := verdict.Action == deleteguard.AwaitCluster || verdict.Failing
	isReminderDue := needsRepair && time.Since(last.at) >= remindEvery
	if last.message != event.Message || isReminderDue {
		last = reportedWait{message: event.Message, at: time.Now()}
		c.recordWait(ctx, pv, event, last)
	}
	if needsRepair { // The backoff may end later than the next reminder.
		c.queue.AddAfter(pv.Name, time.Until(last.at.Add(remindEvery)))
	}
}

// recordWait records and logs the event, and remembers it as reported.
func (c *Controller) recordWait(ctx context.Context, pv *corev1.PersistentVolume, event provisioning.Event, reported reportedWait) {
	c.states.update(pv.UID, pv.Name, func(s *state) { s.reported = reported })
	c.events.Record(pv, event)
	klog.FromContext(ctx).V(2).Info("The deletion waits", "reason", event.Message)
}

// trackQuietWait starts the quietWait timer on its first call, and returns true until that timer ends.
func (c *Controller) trackQuietWait(pv *corev1.PersistentVolume) bool {
	pvState := c.states.update(pv.UID, pv.Name, func(s *state) { s.waitingSince = cmp.Or(s.waitingSince, time.Now()) })
	return time.Since(pvState.waitingSince) < quietWait
}
