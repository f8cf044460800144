package deleter

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

const (
	// quietWait is how long a deletion waits for a CreateVolume operation without an event. Short waits are normal.
	quietWait = 5 * time.Second
	// removalGrace is how long a stop waits for the removal of a PersistentVolume. The next process can do that as well.
	removalGrace = 5 * time.Second
)

var (
	errLocked   = errors.New("the deletion waits for another call of the driver for a volume of this name")
	errRecorded = errors.New("the deletion waits until the CreateVolume operation of the volume has ended and its Lease " +
		`is cleared: a call that got no answer could create the volume again; see "csi-provisioner operations"`)
)

// sync deletes the PersistentVolume with that name and its volume, if it is released and its reclaim policy is Delete.
func (c *Controller) sync(ctx context.Context, name string) loop.Result {
	pv := c.cache.PV(name)
	if pv == nil || !c.settings.OursPV(pv) {
		return loop.Done()
	}
	defer c.forgetDeleted(pv)
	ctx = klog.NewContext(ctx, klog.LoggerWithValues(klog.FromContext(ctx), "PV", klog.KObj(pv)))
	if !volume.ShouldDelete(pv) {
		return loop.Done()
	}
	if next, waits := c.awaitDelay(ctx, pv); waits {
		return next
	}
	release, ok := c.locks.Try(func() { c.queue.Add(name) }, c.settings.LockNames(pv)...)
	if !ok {
		return c.await(ctx, pv, errLocked)
	}
	defer release()
	c.creations.PVExists(ctx, pv)
	return c.delete(ctx, pv)
}

// delete deletes the volume, once, and then the PersistentVolume. The caller holds the lock of the volume.
func (c *Controller) delete(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	s := c.states.get(pv.UID)
	// The state is dropped after pv has left the cache. So s is complete if the cache still has pv after s was read.
	if s.object == finalizerRemoved || c.reader.CachedPV(pv) == nil {
		return loop.Done()
	}
	if s.volume != volumeDeleted && !c.operationEnded(pv) {
		return c.await(ctx, pv, errRecorded)
	}
	ctx, span := c.startSpan(ctx, pv)
	defer span.End()
	if s.volume == volumeKept {
		return c.removeWithoutVolume(ctx, pv)
	}
	start := time.Now()
	if s.volume == volumeExists {
		err := c.deleteVolume(ctx, pv)
		if retained, ok := errors.AsType[*provisioning.RetainedError](err); ok {
			c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeKept })
			if retained.SamePlace() {
				c.operations.ReportPV(ctx, pv, provisioning.ReportShared, provisioning.EventSharedPlace(retained))
			} else {
				c.events.Record(pv, provisioning.EventRetained(retained))
			}
			klog.FromContext(ctx).Info("Removing the PersistentVolume without its volume", "reason", retained.Error())
			return c.removeWithoutVolume(ctx, pv)
		}
		if err != nil {
			return c.handleVolumeError(ctx, pv, err)
		}
		s = c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeDeleted })
		c.observer.VolumeDeleted(pv.Spec.StorageClassName, pv.Spec.NodeAffinity)
	}
	removing, cancel := loop.UntilStop(ctx, removalGrace)
	defer cancel()
	if err := c.removePV(removing, pv, s); err != nil {
		return c.handlePVError(ctx, pv, err)
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = finalizerRemoved })
	c.metrics.deleted(pv, time.Since(start))
	klog.FromContext(ctx).V(2).Info("Deleted volume and PersistentVolume")
	return loop.Done()
}

// removeWithoutVolume removes a PersistentVolume whose volume another one retains.
func (c *Controller) removeWithoutVolume(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	ctx, cancel := loop.UntilStop(ctx, removalGrace)
	defer cancel()
	if _, err := c.confirmReleased(ctx, pv); err != nil {
		return c.handleVolumeError(ctx, pv, err)
	}
	if err := c.removePV(ctx, pv, c.states.get(pv.UID)); err != nil {
		return c.handleVolumeError(ctx, pv,
			fmt.Errorf("the volume is kept, and the PersistentVolume cannot be removed yet: %w", err))
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.object = finalizerRemoved })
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

// deleteVolume calls the driver, if the API server confirms that the volume must be deleted.
func (c *Controller) deleteVolume(ctx context.Context, pv *corev1.PersistentVolume) error {
	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	call, err := c.prepare(reading, pv)
	if err != nil && reading.Err() != nil {
		return outcome.With(outcome.NotOurs, fmt.Errorf("left to the next process: %w", err))
	}
	if err != nil {
		return err
	}
	err = c.driver.DeleteVolume(c.withMigrated(ctx, call.Migrated()), call.Request(call.secrets))
	if known, ok := errors.AsType[*outcome.Error](err); ok && known.Outcome == outcome.Unchanged {
		return err // the call was not sent
	}
	loop.ObserveCall(ctx, err)
	if err != nil && call.Note != "" {
		return fmt.Errorf("%w (%s)", err, call.Note) // the missing secret is the likely cause
	}
	return err
}

// call is a deletion with the values of its secret.
type call struct {
	provisioning.Deletion
	secrets map[string]string
}

// prepare plans the deletion, reads its secret and confirms it.
func (c *Controller) prepare(ctx context.Context, pv *corev1.PersistentVolume) (*call, error) {
	facts := c.reader.DeletionFacts(pv, "")
	facts.SameHandle, facts.SamePlace = nil, nil // confirm reads them from the API server
	d, _, err := provisioning.PlanDeletion(facts, c.settings, c.reader.Translator)
	if err != nil {
		return nil, err
	}
	next := &call{Deletion: d}
	if err := c.readSecret(ctx, next); err != nil {
		return nil, err
	}
	return next, c.confirm(ctx, d)
}

// readSecret sets the secret values of the call. If the secret does not exist or access to it is forbidden, it sets the
// note instead: many drivers delete without it.
func (c *Controller) readSecret(ctx context.Context, call *call) error {
	logger := klog.FromContext(ctx)
	if call.Note != "" {
		logger.Info("Deleting without a secret", "reason", call.Note)
	}
	if call.Warning != nil {
		c.events.Record(call.PV, provisioning.EventNoSecret(call.Warning))
	}
	ref := call.Secret
	if ref == nil {
		return nil
	}
	secret, err := cluster.GetSecret(ctx, c.client, ref.Namespace, ref.Name)
	switch {
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err):
		logger.Info("Cannot read the secret, deleting without it", "secret", klog.KRef(ref.Namespace, ref.Name), "err", err)
		call.Note = fmt.Sprintf("the call was made without secret %s/%s; restore it, or the access to it: %v",
			ref.Namespace, ref.Name, err)
	case err != nil:
		return fmt.Errorf("read secret %s in namespace %s for deleting PersistentVolume %s: %w",
			ref.Name, ref.Namespace, call.PV.Name, err)
	default:
		call.secrets = cluster.SecretValues(secret)
	}
	return nil
}

// handleVolumeError reports why the volume was not deleted and returns when to try again.
func (c *Controller) handleVolumeError(ctx context.Context, pv *corev1.PersistentVolume, err error) loop.Result {
	if errors.Is(err, outcome.ErrPostponed) { // the leader lease was too old; the next attempt confirms the deletion again
		return loop.RequeueAfter(0)
	}
	trace.Fail(ctx, err)
	_, attached := errors.AsType[*lookup.AttachedError](err)
	switch {
	case outcome.Of(err) == outcome.NotOurs:
		klog.FromContext(ctx).V(4).Info("Not deleting", "reason", err.Error())
		return loop.Done()
	case attached:
		c.setStanding(pv, inProgress)
		c.reportWait(ctx, pv, provisioning.EventAttached(err))
	case errors.Is(err, provisioning.ErrClaimExists), errors.Is(err, provisioning.ErrDelayed):
		c.setStanding(pv, inProgress)
		c.reportWait(ctx, pv, provisioning.EventDeletionWaits(err))
	default:
		klog.FromContext(ctx).Error(err, "Cannot delete the volume",
			"class", pv.Spec.StorageClassName, "code", outcome.CodeName(err))
		c.metrics.failed(pv)
		c.setStanding(pv, failing)
		c.events.Record(pv, provisioning.EventDeleteFailed(err))
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.backingOff = true })
	return loop.Requeue()
}

// await waits for something that queues the PersistentVolume when it ends, and reports it after quietWait.
func (c *Controller) await(ctx context.Context, pv *corev1.PersistentVolume, cause error) loop.Result {
	s := c.states.update(pv.UID, pv.Name, func(s *state) {
		if s.waitingSince.IsZero() {
			s.waitingSince = time.Now()
		}
	})
	if left := quietWait - time.Since(s.waitingSince); left > 0 {
		return loop.RequeueAfter(left)
	}
	c.reportWait(ctx, pv, provisioning.EventDeletionWaits(cause))
	return loop.Wait()
}

// reportWait says what the deletion waits for, unless it said the same before. Waiting is not counted as a failure.
func (c *Controller) reportWait(ctx context.Context, pv *corev1.PersistentVolume, event provisioning.Event) {
	if c.states.get(pv.UID).reportedWait == event.Message {
		return
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.reportedWait = event.Message })
	c.events.Record(pv, event)
	klog.FromContext(ctx).V(2).Info("The deletion waits", "reason", event.Message)
}
