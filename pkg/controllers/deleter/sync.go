package deleter

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// sync deletes the volume of the PersistentVolume with that name, once, and then the PersistentVolume.
func (c *Controller) sync(ctx context.Context, name string) loop.Result {
	pv := c.cache.PV(name)
	if pv == nil {
		return loop.Done()
	}
	next := c.attempt(ctx, pv)
	// The PersistentVolume may have got Retain or a claim during a call that was then cut off. Nothing repeats that call,
	// so a claim for the same directory must not wait for a repeat.
	if next == loop.Done() {
		c.deletions.Missed(pv.UID)
	}
	return next
}

// attempt gathers the facts, has them judged, and acts: first on the caches, so that a wait costs no request, and then on
// the API server.
func (c *Controller) attempt(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	if !c.settings.OursPV(pv) || !volume.ShouldDelete(pv) || c.reader.OnOtherNode(pv) {
		return loop.Done()
	}
	defer c.forgetDeleted(pv)
	ctx = klog.NewContext(ctx, c.loggerFor(ctx, pv))
	release, ok := c.locks.Try(func() { c.queue.Add(pv.Name) }, c.settings.LockNames(pv)...)
	if !ok {
		return c.wait(ctx, pv, lockHeld)
	}
	defer release()
	s := c.states.update(pv.UID, pv.Name, func(s *state) { s.backingOff = false })
	// The state is dropped after pv has left the cache. So s is complete if the cache still has pv after s was read.
	if s.object == finalizerRemoved || c.reader.CachedPV(pv) == nil {
		return loop.Done()
	}
	c.provisioner.PVExists(ctx, pv)
	if s.volume == volumeDeleted {
		ctx, span := c.startSpan(ctx, pv)
		defer span.End()
		return c.removeDeleted(ctx, pv, time.Now())
	}

	// The wake-ups come first, because the operation may end, or a twin may get Retain, during the judgement.
	v := c.reader.VolumeOf(pv)
	c.states.update(pv.UID, pv.Name, func(s *state) {
		s.wakeUps = wakeUps{awaited: pv.Spec.ClaimRef.UID, handle: v.Handle, path: v.Directory.Path}
	})
	cached := c.judgeCached(v)
	if !cached.Operation {
		c.setAwaited(pv, "")
	}
	if cached.Waits() {
		return c.wait(ctx, pv, cached)
	}
	if s.standing == delayed {
		c.setStanding(pv, inProgress)
	}
	return c.confirmAndAct(ctx, pv, cached)
}

// confirmAndAct asks the guards again with the objects of the API server, and carries out the verdict if it is the same.
func (c *Controller) confirmAndAct(ctx context.Context, pv *corev1.PersistentVolume, cached judgement) loop.Result {
	ctx, span := c.startSpan(ctx, pv)
	defer span.End()
	start := time.Now()
	call, objects, err := c.gather(ctx, pv, cached)
	if err != nil {
		c.deletions.Missed(pv.UID)
		return c.handleVolumeError(ctx, pv, err)
	}

	withdraw := c.announce(pv, cached)
	defer withdraw()
	live := c.judgeLive(objects)
	if cached.Action == guard.Delete && live.Action == guard.Delete && live.facts.NeedsMark() {
		if err := c.markDeletion(ctx, objects); err != nil {
			return c.handleVolumeError(ctx, pv, err)
		}
		live = c.judgeLive(objects) // The caches may have learned of an obstacle during that request.
	}
	switch {
	case live.Action == guard.Ignore:
		return loop.Done()
	case live.Waits():
		return c.wait(ctx, pv, live)
	case live.Action == guard.Keep && (cached.Action == guard.Keep || !live.Warns): // One twin with Retain is proof enough.
		return c.keep(ctx, pv, live)
	case live.Action != cached.Action: // The cache is behind, so not all that this verdict needs was read or announced.
		return c.retry(pv)
	case live.Action == guard.HandOver:
		return c.handOver(ctx, pv, live)
	}
	if err := c.deleteVolume(ctx, call); err != nil {
		return c.handleVolumeError(ctx, pv, err)
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeDeleted })
	c.observer.VolumeDeleted(pv.Spec.StorageClassName, pv.Spec.NodeAffinity)
	return c.removeDeleted(ctx, pv, start)
}

// gather makes the request, and reads the objects for the second judgement. A stop cancels it.
func (c *Controller) gather(ctx context.Context, pv *corev1.PersistentVolume, cached judgement) (*call, *liveObjects, error) {
	ctx, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	var objects *liveObjects
	call, err := c.prepare(ctx, pv, cached.Action == guard.Delete)
	if err == nil {
		objects, err = c.read(ctx, pv, cached)
	}
	if err != nil && ctx.Err() != nil {
		err = outcome.With(outcome.NotOurs, fmt.Errorf("left to the next process: %w", err))
	}
	return call, objects, err
}

// startSpan starts the span of an attempt to delete the volume, in the trace of the claim that the volume was created
// for.
func (c *Controller) startSpan(ctx context.Context, pv *corev1.PersistentVolume) (context.Context, *trace.Span) {
	if c.tracer == nil {
		return ctx, nil
	}
	s := trace.Subject{UID: string(pv.UID), PV: pv.Name, Class: pv.Spec.StorageClassName, Driver: c.settings.Driver}
	if claim := pv.Spec.ClaimRef; claim != nil && claim.UID != "" {
		s.UID = string(claim.UID)
		s.Namespace = claim.Namespace
		s.Claim = claim.Name
	}
	return c.tracer.Start(ctx, "delete", s)
}
