package deleter

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// removalGrace is how long a stop waits for the removal of a PersistentVolume. The next process can do that as well.
const removalGrace = 5 * time.Second

var errLocked = errors.New("the deletion waits for another call of the driver for a volume of this name")

// sync deletes the PersistentVolume with that name and its volume, if it is released and its reclaim policy is Delete.
func (c *Controller) sync(ctx context.Context, name string) loop.Result {
	pv := c.cache.PV(name)
	if pv == nil || !c.settings.OursPV(pv) {
		return loop.Done()
	}
	defer c.forgetDeleted(pv)
	ctx = klog.NewContext(ctx, klog.LoggerWithValues(klog.FromContext(ctx), "PV", klog.KObj(pv)))
	if !volume.ShouldDelete(pv) || c.reader.OnOtherNode(pv) {
		return loop.Done()
	}
	s := c.states.update(pv.UID, pv.Name, func(s *state) { // first: the class may change while it is read
		s.class, s.hasTimer, s.backingOff = storagehelpers.GetPersistentVolumeClass(pv), false, false
		s.awaitsRecords = !c.recordsRead.Load()
		s.leaving = s.leaving && s.object == finalizerRemoved // each attempt decides anew
	})
	// The state is dropped after pv has left the cache. So s is complete if the cache still has pv after s was read.
	if s.object == finalizerRemoved || c.reader.CachedPV(pv) == nil {
		return loop.Done()
	}
	// A wait that the caches show costs neither a lock nor a request.
	var facts guard.Facts
	if s.volume == volumeExists {
		facts = c.cachedFacts(pv)
		if v := guard.Judge(facts); v.Waits() {
			return c.wait(ctx, pv, v)
		}
	}
	release, ok := c.locks.Try(func() { c.queue.Add(name) }, c.settings.LockNames(pv)...)
	if !ok {
		return c.await(ctx, pv, errLocked)
	}
	defer release()
	c.creations.PVExists(ctx, pv)
	return c.delete(ctx, pv, facts)
}

// delete deletes the volume, once, and then the PersistentVolume. The caller holds the lock of the volume. facts are
// from the caches, and are needed only while the volume exists.
func (c *Controller) delete(ctx context.Context, pv *corev1.PersistentVolume, facts guard.Facts) loop.Result {
	s := c.states.get(pv.UID)
	if s.object == finalizerRemoved || c.reader.CachedPV(pv) == nil { // a stop may have finished it before the lock
		return loop.Done()
	}
	var cached guard.Verdict
	if s.volume == volumeExists {
		// This is asked only now, because PVExists may just have ended the operation.
		facts.Recorded = !c.operationEnded(pv)
		if cached = guard.Judge(facts); cached.Waits() {
			return c.wait(ctx, pv, cached)
		}
	}
	if s.standing == delayed {
		c.setStanding(pv, inProgress)
	}
	ctx, span := c.startSpan(ctx, pv)
	defer span.End()
	switch s.volume {
	case volumeKept:
		return c.removeAgain(ctx, pv)
	case volumeDeleted:
		return c.removeDeleted(ctx, pv, time.Now())
	case volumeExists:
	}
	return c.confirmAndAct(ctx, pv, cached)
}

// confirmAndAct asks the guards again with the objects of the API server, and carries out that verdict.
func (c *Controller) confirmAndAct(ctx context.Context, pv *corev1.PersistentVolume, cached guard.Verdict) loop.Result {
	start := time.Now()
	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	var live guard.Facts
	call, err := c.prepare(reading, pv, cached.Action == guard.Delete)
	if err == nil {
		live, err = c.liveFacts(reading, pv, cached.Holder)
	}
	if err != nil && reading.Err() != nil {
		err = outcome.With(outcome.NotOurs, fmt.Errorf("left to the next process: %w", err))
	}
	if err != nil {
		return c.handleVolumeError(ctx, pv, err)
	}
	switch v := guard.Judge(live); v.Action {
	case guard.Ignore:
		return loop.Done()
	case guard.AwaitDelay, guard.AwaitCluster, guard.AwaitSidecar:
		return c.wait(ctx, pv, v)
	case guard.Keep:
		return c.keep(ctx, pv, v)
	case guard.HandOver:
		return c.handOver(ctx, pv)
	case guard.Delete:
	}
	if cached.Action != guard.Delete { // the holder has gone, and the other PersistentVolumes were not read
		return c.retry(pv)
	}
	if next, deleted := c.deleteVolume(ctx, call); !deleted {
		return next
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeDeleted })
	c.observer.VolumeDeleted(pv.Spec.StorageClassName, pv.Spec.NodeAffinity)
	return c.removeDeleted(ctx, pv, start)
}

// deleteVolume calls the driver, unless the caches have learned of an obstacle while the API server was read. next is
// the result for the key if the volume is not deleted.
func (c *Controller) deleteVolume(ctx context.Context, call *call) (next loop.Result, deleted bool) {
	pv := call.PV
	var sent bool
	var err error
	c.deletions.Begin(pv.UID, c.reader.VolumeOf(pv))
	defer func() { c.deletions.End(pv.UID, sent, err) }()
	switch v := guard.Judge(c.cachedFacts(pv)); {
	case v.Waits():
		return c.wait(ctx, pv, v), false
	case v.Action != guard.Delete: // a cache may delay a deletion, but not decide to keep the volume
		return c.retry(pv), false
	}
	err = c.driver.DeleteVolume(c.withMigrated(ctx, call.Migrated()), call.Request(call.secrets))
	if sent = deletions.WasSent(err); sent {
		loop.ObserveCall(ctx, err)
	}
	switch {
	case err == nil:
		c.warnOfMissingSecret(ctx, call)
		return loop.Done(), true
	case sent && call.Note != "": // the missing secret is the likely cause
		return c.handleVolumeError(ctx, pv, fmt.Errorf("%w (%s)", err, call.Note)), false
	}
	return c.handleVolumeError(ctx, pv, err), false
}

// removeDeleted removes the PersistentVolume of a deleted volume. start is when the attempt began.
func (c *Controller) removeDeleted(ctx context.Context, pv *corev1.PersistentVolume, start time.Time) loop.Result {
	removing, cancel := loop.UntilStop(ctx, removalGrace)
	defer cancel()
	if err := c.removePV(removing, pv, c.states.get(pv.UID)); err != nil {
		return c.handlePVError(ctx, pv, err)
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = finalizerRemoved })
	c.metrics.deleted(pv, time.Since(start))
	klog.FromContext(ctx).V(2).Info("Deleted volume and PersistentVolume")
	return loop.Done()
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

// operationEnded reports whether no Lease records the operation that created the volume. If one does, the end of the
// operation queues the PersistentVolume again.
func (c *Controller) operationEnded(pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	c.states.update(pv.UID, pv.Name, func(s *state) { s.awaitedClaim = ref.UID }) // first: the operation may end during the call
	if !c.operations.VolumeEnded(ref.UID, pv.Name) {
		return false
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.awaitedClaim = "" })
	return true
}

// handleVolumeError reports why the volume was not deleted and returns when to try again.
func (c *Controller) handleVolumeError(ctx context.Context, pv *corev1.PersistentVolume, err error) loop.Result {
	if errors.Is(err, outcome.ErrPostponed) { // the leader lease was too old; the next attempt confirms the deletion again
		return loop.RequeueAfter(0)
	}
	trace.Fail(ctx, err)
	if outcome.Of(err) == outcome.NotOurs {
		klog.FromContext(ctx).V(4).Info("Not deleting", "reason", err.Error())
		return loop.Done()
	}
	klog.FromContext(ctx).Error(err, "Cannot delete the volume",
		"class", pv.Spec.StorageClassName, "code", outcome.CodeName(err))
	c.metrics.failed(pv)
	c.states.update(pv.UID, pv.Name, func(s *state) { s.standing, s.reportedWait = failing, "" })
	c.events.Record(pv, provisioning.EventDeleteFailed(err))
	return c.retry(pv)
}

// retry returns the result for another attempt after the backoff.
func (c *Controller) retry(pv *corev1.PersistentVolume) loop.Result {
	c.states.update(pv.UID, pv.Name, func(s *state) { s.backingOff = true })
	return loop.Requeue()
}
