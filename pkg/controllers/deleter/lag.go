package deleter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// Only the caches show some reasons to keep a volume: a PVC that requests it by name, an attachment, or
// another PersistentVolume (PV) with its data. This file holds a deletion while a cache may lack one.

const (
	// recentFor is how long the caches are trusted after the release, or after a check of them began.
	recentFor = 5 * time.Second
	// usualClaimLag is how long after the release the cache may have the PVC before anything is read.
	usualClaimLag = time.Second
	// nextCauseAfter is how long an event about a check of the caches stands before another cause replaces
	// it. A failing API server gives many different errors, and each waiting PV would report them all.
	nextCauseAfter = 5 * time.Minute
)

var errClaimCached = errors.New(hint.CachesLag + "'s watch of PVCs shows that the volume's PVC is gone, " +
	"because a new PVC might request the volume")

// cacheHasClaim reports whether the cache still has the PVC of pv. One watch delivers all PVCs in
// order, so once that PVC has left, the cache has every copy of it that was created before its deletion.
func (c *Controller) cacheHasClaim(pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	claim := c.cache.Claim(ref.Namespace, ref.Name)
	return claim != nil && claim.UID == ref.UID && cmp.Or(claim.Spec.VolumeName, pv.Name) == pv.Name
}

// awaitCaches returns why a deletion that the caches permit must still wait for them, or nil.
func (c *Controller) awaitCaches(ctx context.Context, pv *corev1.PersistentVolume, cached judgement) error {
	pvState := c.states.get(pv.UID)
	if c.cacheHasClaim(pv) {
		if cached.Action == deleteguard.Delete {
			// The watch may deliver a recreated PVC along with the deletion. It must not get the old files.
			c.deletions.Expect(pv.UID, cached.facts.Volume)
		}
		switch {
		case pvState.claimIsGone:
			c.informers.RecentAsOf() // The check that this starts also restarts a dead watch.
			return errClaimCached
		case time.Since(pvState.seenAt) < usualClaimLag:
			return errClaimCached
		}
		// The PVC may really exist, which the reads of this attempt find out; see claimLags.
	}

	// While the deletion keeps asking, it asks about the same time. A cache that is always behind would
	// otherwise never be recent enough. After a longer stay in the queue, that time is too old.
	dueAt := time.Now()
	if time.Since(pvState.askedAt) <= recentFor {
		dueAt = pvState.dueAt
	}
	since := dueAt.Add(-recentFor)
	if c.mayNotCacheClaim(pv) && since.Before(pvState.seenAt) {
		since = pvState.seenAt
	}

	err := c.awaitRecent(ctx, pv, since)
	switch {
	case err != nil:
		c.states.update(pv.UID, pv.Name, func(s *state) {
			s.dueAt, s.askedAt = dueAt, time.Now()
			s.waitingSince = cmp.Or(s.waitingSince, dueAt)
		})
	case !pvState.askedAt.IsZero():
		c.states.update(pv.UID, pv.Name, func(s *state) { s.askedAt = time.Time{} })
	}
	return err
}

// mayNotCacheClaim reports whether the cache of a node may have dropped the PVC of pv, which it keeps for
// certain only if the node has provisioned that PVC. A check must then make up for cacheHasClaim.
func (c *Controller) mayNotCacheClaim(pv *corev1.PersistentVolume) bool {
	node := c.reader.Node
	return node != "" && (!c.settings.MadeOn(pv, node) || !c.settings.NamedForItsClaim(pv))
}

// awaitRecent returns an error unless the caches have every change from before since.
func (c *Controller) awaitRecent(ctx context.Context, pv *corev1.PersistentVolume, since time.Time) error {
	if !c.recentAsOf(pv).Before(since) {
		return nil
	}
	ctx, cancel := loop.UntilStop(ctx)
	defer cancel()
	if err := c.informers.AwaitRecent(ctx, since); err != nil {
		return fmt.Errorf(hint.CachesLag+" has checked that its caches are recent, "+
			"because they might lack a reason to keep the volume: %w", err)
	}
	return nil
}

// recentAsOf returns the latest time at which the caches are taken to have been complete. The release
// of pv counts as such a time, so that a prompt deletion costs no request.
func (c *Controller) recentAsOf(pv *corev1.PersistentVolume) time.Time {
	if c.mayNotCacheClaim(pv) {
		return c.informers.RecentAsOf()
	}

	// The timestamp reveals a release that was seen late, and seenAt makes up for a clock that is behind.
	asOf := c.states.get(pv.UID).seenAt
	if released := pv.Status.LastPhaseTransitionTime; released != nil {
		if latest := released.Add(time.Second); latest.Before(asOf) { // The timestamp has whole seconds.
			asOf = latest
		}
	}
	if time.Since(asOf) < cluster.RenewCheckAfter {
		return asOf
	}
	if checkedAt := c.informers.RecentAsOf(); checkedAt.After(asOf) {
		return checkedAt
	}
	return asOf
}

// claimLags reports whether the cache still has a PVC that no longer needs the volume according to the
// API server. It must be asked before the guards look at the cache for other PVCs.
func (c *Controller) claimLags(live *liveObjects) bool {
	pv := live.pv
	if !c.cacheHasClaim(pv) || c.settings.CheckUnclaimed(pv, live.claims[deleteguard.ClaimOf(pv)]) != nil {
		return false
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.claimIsGone = true })
	return true
}

// hasOutlastedCheck reports whether an attempt must start over, because its requests took so long that
// nothing shows the caches to be recent anymore. It never says so twice in a row, or a volume would
// never be deleted while the API server is slow.
func (c *Controller) hasOutlastedCheck(prepared *preparedAttempt) bool {
	pv := prepared.pv
	isOutdated := time.Since(c.recentAsOf(pv)) > recentFor && time.Since(prepared.began) > recentFor
	return c.states.update(pv.UID, pv.Name, func(s *state) { s.startedOver = isOutdated && !s.startedOver }).startedOver
}

// handleLag is handleWait for a deletion that waits for the caches. It leaves the gauges alone, because
// a deletion that keeps failing passes through this wait between its calls.
func (c *Controller) handleLag(ctx context.Context, pv *corev1.PersistentVolume, cause error) loop.Result {
	c.deletions.Delayed(pv.UID)
	if errors.Is(cause, errClaimCached) {
		c.setAwaited(pv, pv.Spec.ClaimRef.UID)
		if !c.cacheHasClaim(pv) { // The event has arrived before setAwaited.
			return loop.RequeueAfter(0)
		}
	}
	if !c.trackQuietWait(pv) {
		c.reportLag(ctx, pv, cause)
	}
	return loop.RequeueAfter(pollInterval)
}

// reportLag says in an event why the deletion waits for the caches, unless the last event still stands.
func (c *Controller) reportLag(ctx context.Context, pv *corev1.PersistentVolume, cause error) {
	event := provisioning.EventDeletionWaits(cause)
	namesObstacle := !errors.Is(cause, cluster.ErrUnchecked) && !errors.Is(cause, errClaimCached)

	last := c.states.get(pv.UID).reported
	age := time.Since(last.at)
	mayReplace := !last.namesObstacle || (namesObstacle && age >= nextCauseAfter)
	isNews := mayReplace && event.Message != last.message
	if isNews || age >= remindEvery {
		c.recordWait(ctx, pv, event, reportedWait{message: event.Message, at: time.Now(), namesObstacle: namesObstacle})
	}
}
