package deleter

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// deleteVolume calls the CSI driver's DeleteVolume and removes the PersistentVolume (PV), if the guards
// (the checks in package guard) permit that for the live objects, as they have for the cached ones.
func (c *Controller) deleteVolume(ctx context.Context, in *intent) loop.Result {
	pv := in.pv
	next, called := c.callIfConfirmed(ctx, in)
	if !called {
		return next
	}
	if err := c.checkResult(ctx, in.call); err != nil {
		return c.handleVolumeError(ctx, pv, err)
	}

	c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeDeleted })
	c.unprotected.settle(pv.UID)
	c.observer.VolumeDeleted(pv.Spec.StorageClassName, pv.Spec.NodeAffinity)
	return c.removeDeleted(ctx, pv, in.began)
}

// callIfConfirmed is the only place where the deleter calls the driver. It does so if the live
// objects permit the deletion too, and leaves the result in in.call. Otherwise, next ends the attempt.
func (c *Controller) callIfConfirmed(ctx context.Context, in *intent) (next loop.Result, called bool) {
	// The provisioner is told before the guards look at what it is doing. So at least one of the two
	// sees the other, and no volume is given to a claim while it is being deleted.
	call := in.call
	c.deletions.Begin(in.pv.UID, in.cached.facts.Volume)
	defer func() { c.deletions.End(in.pv.UID, call.sent, call.err) }()

	live := c.judgeLive(in.objects)
	if live.Action != guard.Delete {
		return c.spareVolume(ctx, in, live), false
	}

	pv := in.objects.pv
	if live.facts.NeedsMark() {
		var err error
		pv, err = c.markDeletion(ctx, in.objects)
		if err != nil {
			return c.handleVolumeError(ctx, in.pv, err), false
		}
	}
	cacheHasMark := c.awaitMark(ctx, pv)
	if !cacheHasMark {
		return c.wait(ctx, in.pv, cacheLags), false
	}
	if !c.cachesStillPermit(in.pv) { // The next attempt starts from what they show now.
		return loop.RequeueAfter(0), false
	}

	call.err = c.driver.DeleteVolume(c.withMigrated(ctx, call.Migrated()), call.Request(call.secrets))
	call.sent = deletions.WasSent(call.err)
	return loop.Done(), true
}

// cachesStillPermit checks the caches once more, because by now they can be newer than the live objects.
func (c *Controller) cachesStillPermit(planned *corev1.PersistentVolume) bool {
	pv := c.reader.CachedPV(planned)
	return c.sameDeletion(planned, pv) && c.judgeCached(c.reader.VolumeOf(pv)).Action == guard.Delete
}

// spareVolume handles every pair of cached and live verdicts other than Delete and Delete. No case
// deletes the volume. Keep and HandOver leave the data to a twin, which is another volume that has it.
func (c *Controller) spareVolume(ctx context.Context, in *intent, live judgement) loop.Result {
	isConfirmed := live.Action == in.cached.Action
	// A live Keep without a warning means that a twin has Retain, which needs no confirmation.
	mayKeep := isConfirmed || !live.Warns
	switch {
	case live.Action == guard.Ignore:
		return loop.Done()
	case live.Waits():
		return c.wait(ctx, in.pv, live)
	case live.Action == guard.Keep && mayKeep:
		return c.keep(ctx, in.pv, live)
	case live.Action == guard.HandOver && isConfirmed:
		return c.handOver(ctx, in.pv, live)
	default:
		// The cache is behind, so not all that the live verdict needs was read or announced. An unknown
		// action ends up here too.
		return c.retry(in.pv)
	}
}
