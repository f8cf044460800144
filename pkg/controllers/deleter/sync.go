package deleter

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// sync processes one key of the workqueue. It deletes the volume of that PersistentVolume (PV) once,
// and then the PV, if the PV is released and the guards (the checks in package deleteguard) permit it.
func (c *Controller) sync(ctx context.Context, name string) loop.Result {
	c.reportVanished(ctx, name)
	pv := c.cache.PV(name)
	if pv == nil {
		return loop.Done()
	}

	next := c.attempt(ctx, pv)
	// A PVC that needs the same data waits while a DeleteVolume call that got no response is
	// repeated. If no further attempt follows, for example because the PV was changed to Retain or
	// bound again, Missed tells that PVC not to wait for a repeat.
	if next == loop.Done() {
		c.deletions.Missed(pv.UID)
	}
	return next
}

// attempt takes the lock of a released volume, and continues where the last attempt has ended.
func (c *Controller) attempt(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	if !c.settings.OursPV(pv) || !volume.ShouldDelete(pv) || c.reader.OnOtherNode(pv) {
		return loop.Done()
	}
	defer c.forgetIfDeleted(pv)
	ctx = shared.LogContext(ctx, pv, c.reader.HandleOf(pv))

	unlock, ok := c.locks.Try(func() { c.queue.Add(pv.Name) }, c.settings.LockNames(pv)...)
	if !ok {
		return c.handleWait(ctx, pv, lockHeld)
	}
	defer unlock()

	pvState := c.states.update(pv.UID, pv.Name, func(s *state) { s.backingOff = false })
	// A PV's state is dropped after it leaves the cache. So if the cache still has pv, pvState is intact.
	if pvState.object == finalizerRemoved || c.reader.CachedPV(pv) == nil {
		return loop.Done()
	}

	// This ends the provisioning of the volume, which could otherwise recreate the volume or its PV.
	c.provisioner.PVExists(ctx, pv)
	if pvState.volume == volumeDeleted { // An earlier attempt has failed to remove the PV.
		ctx, span := c.startSpan(ctx, pv)
		defer span.End()
		return c.removePVAfterVolume(ctx, pv, time.Now())
	}

	// The caches are judged first, so that a wait costs no request.
	cached := c.subscribeAndJudge(pv)
	if cached.Waits() {
		return c.handleWait(ctx, pv, cached)
	}
	if pvState.gaugeStatus == delayed {
		c.setGaugeStatus(pv, inProgress)
	}
	if err := c.awaitCaches(ctx, pv, cached); err != nil {
		return c.handleLag(ctx, pv, err)
	}
	if !c.protector.BeginDeletion(pv) {
		return loop.RequeueAfter(pollInterval)
	}
	defer c.protector.EndDeletion(pv)
	return c.readAndAct(ctx, pv, cached)
}

// subscribeAndJudge evaluates the guards against the caches. It first subscribes pv to two events
// that can end a wait, because they may arrive during the evaluation. The provisioning of the volume
// may end, or a twin (another volume with the same data) may be changed to Retain.
func (c *Controller) subscribeAndJudge(pv *corev1.PersistentVolume) judgement {
	v := c.reader.VolumeOf(pv)
	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.wakeUps = wakeUps{awaited: pv.Spec.ClaimRef.UID, handle: v.Handle, path: v.Directory.Path}
	})

	cached := c.judgeCached(v)
	if !cached.Operation { // The deletion doesn't wait for the provisioning.
		c.setAwaited(pv, "")
	}
	return cached
}

// preparedAttempt holds the verdict of the caches, and what it takes to confirm it and carry it out.
type preparedAttempt struct {
	pv      *corev1.PersistentVolume
	cached  judgement
	began   time.Time
	call    *deleteCall
	objects *liveObjects
}

// readAndAct reads the objects behind the cached verdict from the API server. If the live objects
// confirm the verdict, it carries the verdict out.
func (c *Controller) readAndAct(ctx context.Context, pv *corev1.PersistentVolume, cached judgement) loop.Result {
	ctx, span := c.startSpan(ctx, pv)
	defer span.End()

	prepared, err := c.prepare(ctx, pv, cached)
	if err != nil {
		c.deletions.Missed(pv.UID) // This attempt won't repeat the call.
		return c.handleVolumeError(ctx, pv, err)
	}
	if c.claimLags(prepared.objects) {
		return c.handleLag(ctx, pv, errClaimCached)
	}

	if cached.Action == deleteguard.Delete {
		return c.deleteVolume(ctx, prepared)
	}
	return c.leaveToTwin(ctx, prepared)
}

// prepare builds the request, and reads the live objects. It is canceled as soon as the controller stops.
func (c *Controller) prepare(
	ctx context.Context, pv *corev1.PersistentVolume, cached judgement,
) (prepared *preparedAttempt, err error) {
	ctx, cancel := loop.UntilStop(ctx)
	defer cancel()

	prepared = &preparedAttempt{pv: pv, cached: cached, began: time.Now()}
	prepared.call, err = c.prepareCall(ctx, pv, cached.Action)
	if err == nil {
		prepared.objects, err = c.readLive(ctx, pv, cached)
	}
	if err != nil && ctx.Err() != nil { // An error during the shutdown isn't reported as a failure.
		err = outcome.With(outcome.NotOurs, fmt.Errorf("left to the next process: %w", err))
	}
	return prepared, err
}

// startSpan starts the span of a deletion attempt, in the trace of the volume's PVC.
func (c *Controller) startSpan(ctx context.Context, pv *corev1.PersistentVolume) (context.Context, *trace.Span) {
	if c.tracer == nil {
		return ctx, nil
	}
	subject := trace.Subject{UID: string(pv.UID), PV: pv.Name, Class: pv.Spec.StorageClassName, Driver: c.settings.Driver}
	if claim := pv.Spec.ClaimRef; claim != nil && claim.UID != "" {
		subject.UID = string(claim.UID)
		subject.Namespace = claim.Namespace
		subject.Claim = claim.Name
	}
	return c.tracer.Start(ctx, "delete", subject)
}
