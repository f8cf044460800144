package deleter

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// deleteVolume calls the CSI driver's DeleteVolume and removes the PersistentVolume (PV). Before the
// call, the guards (the checks in package deleteguard) must also permit the deletion for the live objects.
func (c *Controller) deleteVolume(ctx context.Context, prepared *preparedAttempt) loop.Result {
	pv := prepared.pv
	next, called := c.callIfConfirmed(ctx, prepared)
	if !called {
		return next
	}
	if err := c.observeResult(ctx, prepared.call); err != nil {
		return c.handleVolumeError(ctx, pv, err)
	}

	c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeDeleted })
	c.unprotected.markHandled(pv.UID)
	c.observer.VolumeDeleted(pv.Spec.StorageClassName, pv.Spec.NodeAffinity)
	return c.removePVAfterVolume(ctx, pv, prepared.began)
}

// callIfConfirmed is the only place where the deleter calls the driver. If the live objects permit the
// call, its result goes into prepared.call. If no call is made, next is the result for the workqueue.
func (c *Controller) callIfConfirmed(ctx context.Context, prepared *preparedAttempt) (next loop.Result, called bool) {
	// Begin tells the provisioner of the deletion before the guards look at what it is creating. So
	// at least one of the two sees the other, and no PVC gets a volume that is being deleted.
	call := prepared.call
	c.deletions.Begin(prepared.pv.UID, prepared.cached.facts.Volume)
	defer func() { c.deletions.End(prepared.pv.UID, call.sent, call.err) }()

	live := c.judgeLive(prepared.objects)
	if live.Action != deleteguard.Delete {
		return c.actWithoutDeleting(ctx, prepared, live), false
	}

	// The mark is an annotation that keeps a recreated PVC from getting the volume back. Its patch
	// also removes the shield.
	livePV := prepared.objects.pv
	if live.facts.NeedsMark() {
		var err error
		livePV, err = c.markDeletion(ctx, prepared.objects)
		if err != nil {
			return c.handleVolumeError(ctx, prepared.pv, err), false
		}
	}
	if shield.Has(livePV) {
		return c.handleVolumeError(ctx, prepared.pv, c.removeShield(ctx, livePV)), false
	}
	cacheHasMark := c.awaitMark(ctx, livePV)
	if !cacheHasMark {
		return c.handleWait(ctx, prepared.pv, cacheLags), false
	}
	if needsStamp(live.facts.Volume) {
		if err := c.stampDeletion(ctx, livePV); err != nil {
			return c.handleVolumeError(ctx, prepared.pv, err), false
		}
	}
	if c.hasOutlastedCheck(prepared) || !c.cachesStillPermit(prepared.pv) {
		// The next attempt starts from what the caches show then.
		return loop.RequeueAfter(0), false
	}

	request := call.Request(cluster.SecretValues(call.loadedSecret))
	call.err = c.driver.DeleteVolume(c.withMigrated(ctx, call.Migrated()), request)
	call.sent = deletions.WasSent(call.err)
	return loop.Done(), true
}

// cachesStillPermit checks the caches once more, because by now they can be newer than the live objects.
func (c *Controller) cachesStillPermit(planned *corev1.PersistentVolume) bool {
	pv := c.reader.CachedPV(planned)
	return c.sameDeletion(planned, pv) && c.judgeCached(c.reader.VolumeOf(pv)).Action == deleteguard.Delete
}

// actWithoutDeleting handles each case in which the cached or the live verdict is not Delete. Keep and
// HandOver remove the PV and leave its data to a twin, which is another volume with the same data.
func (c *Controller) actWithoutDeleting(ctx context.Context, prepared *preparedAttempt, live judgement) loop.Result {
	isConfirmed := live.Action == prepared.cached.Action
	// A live Keep without a warning means that a twin has Retain. The caches needn't confirm that.
	mayKeep := isConfirmed || !live.Warns
	switch {
	case live.Action == deleteguard.Ignore:
		return loop.Done()
	case live.Waits():
		return c.handleWait(ctx, prepared.pv, live)
	case live.Action == deleteguard.Keep && mayKeep:
		return c.keepForTwin(ctx, prepared.pv, live)
	case live.Action == deleteguard.HandOver && isConfirmed:
		return c.handOverToTwin(ctx, prepared.pv, live)
	default:
		// The cache is behind. This attempt was prepared for the cached verdict, so it hasn't read
		// or announced all that the live verdict needs. An unknown action ends up here too.
		return c.retry(prepared.pv)
	}
}
