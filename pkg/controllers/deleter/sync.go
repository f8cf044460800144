package deleter

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/pvlog"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// sync processes one key of the workqueue. It deletes the volume of that PersistentVolume (PV) once,
// and then the PV, if the PV is released and the guards (the checks in package guard) permit it.
func (c *Controller) sync(ctx context.Context, name string) loop.Result {
	c.reportVanished(ctx, name)
	pv := c.cache.PV(name)
	if pv == nil {
		return loop.Done()
	}

	next := c.attempt(ctx, pv)
	// The PV may have been changed to Retain or bound again during a call that got no response.
	// Nothing repeats that call, so a PVC that needs the same data must not wait for a repeat.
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
	defer c.forgetDeleted(pv)
	ctx = pvlog.NewContext(ctx, pv, c.reader.HandleOf(pv))

	unlock, ok := c.locks.Try(func() { c.queue.Add(pv.Name) }, c.settings.LockNames(pv)...)
	if !ok {
		return c.wait(ctx, pv, lockHeld)
	}
	defer unlock()

	progress := c.states.update(pv.UID, pv.Name, func(s *state) { s.backingOff = false })
	// The state is dropped after pv leaves the cache, so it is intact if the cache still has pv now.
	if progress.object == finalizerRemoved || c.reader.CachedPV(pv) == nil {
		return loop.Done()
	}

	c.provisioner.PVExists(ctx, pv)
	if progress.volume == volumeDeleted {
		ctx, span := c.startSpan(ctx, pv)
		defer span.End()
		return c.removeDeleted(ctx, pv, time.Now())
	}

	// The caches are judged first, so that a wait costs no request.
	cached := c.subscribeAndJudge(pv)
	if cached.Waits() {
		return c.wait(ctx, pv, cached)
	}
	if progress.standing == delayed {
		c.setStanding(pv, inProgress)
	}
	return c.readAndAct(ctx, pv, cached)
}

// subscribeAndJudge evaluates the guards against the caches. It first subscribes pv to the events that
// can end a wait, because they may arrive meanwhile: its provisioning may end, or a twin (another
// volume with the same data) may be changed to Retain.
func (c *Controller) subscribeAndJudge(pv *corev1.PersistentVolume) judgement {
	v := c.reader.VolumeOf(pv)
	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.wakeUps = wakeUps{awaited: pv.Spec.ClaimRef.UID, handle: v.Handle, path: v.Directory.Path}
	})

	cached := c.judgeCached(v)
	if !cached.Operation {
		c.setAwaited(pv, "")
	}
	return cached
}

// intent is what the caches say should happen to a volume, with everything that it takes to confirm
// that verdict and to carry it out.
type intent struct {
	pv      *corev1.PersistentVolume
	cached  judgement
	began   time.Time
	call    *call
	objects *liveObjects
}

// readAndAct reads the objects that the verdict of the caches depends on from the API server, and
// carries out that verdict if they confirm it.
func (c *Controller) readAndAct(ctx context.Context, pv *corev1.PersistentVolume, cached judgement) loop.Result {
	ctx, span := c.startSpan(ctx, pv)
	defer span.End()

	in, err := c.gather(ctx, pv, cached)
	if err != nil {
		c.deletions.Missed(pv.UID)
		return c.handleVolumeError(ctx, pv, err)
	}

	if cached.Action == guard.Delete {
		return c.deleteVolume(ctx, in)
	}
	return c.leaveToTwin(ctx, in)
}

// gather builds the request, and reads the live objects. It is canceled when the controller stops.
func (c *Controller) gather(ctx context.Context, pv *corev1.PersistentVolume, cached judgement) (in *intent, err error) {
	ctx, cancel := loop.UntilStop(ctx, 0)
	defer cancel()

	in = &intent{pv: pv, cached: cached, began: time.Now()}
	in.call, err = c.prepareCall(ctx, pv, cached.Action)
	if err == nil {
		in.objects, err = c.readLive(ctx, pv, cached)
	}
	if err != nil && ctx.Err() != nil {
		err = outcome.With(outcome.NotOurs, fmt.Errorf("left to the next process: %w", err))
	}
	return in, err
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
