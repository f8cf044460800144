package provisioner

import (
	"context"
	"errors"
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// recordOperation records the operation of the claim in a Lease. It does not wait for the request: while in is nil, operationListener queues the
// claim when the result is known.
func (w *worker) recordOperation(ctx context.Context, claim *corev1.PersistentVolumeClaim) (in provisioning.Input, next loop.Result) {
	s, ok := w.states.get(claim.UID).(provisioning.Beginning)
	if !ok {
		return nil, loop.Requeue()
	}
	switch status := w.operations.Begin(operations.Of(s.Plan)); status.State {
	case operations.Recorded:
		return provisioning.Recorded{}, loop.Done()
	case operations.Unprotected:
		if status.Err != nil && !errors.Is(status.Err, cluster.ErrNotGranted) { // the store reports a missing permission
			w.cfg.Events.Record(claim, provisioning.EventUnprotected(status.Err))
		}
		return provisioning.Recorded{Unprotected: true}, loop.Done()
	case operations.Lost, operations.Forgotten:
		return provisioning.Withdrawn{}, loop.Done()
	case operations.Waiting, operations.Recovered:
		w.states.spanOf(claim.UID).KeepOpen()
		if status.Err != nil && status.Err.Error() != s.Cause {
			klog.FromContext(ctx).V(2).Info("The operation is not recorded yet, the driver is not called", "err", status.Err)
			w.metrics.attemptFailed(claim, provisioning.ReasonNotRecorded)
			return provisioning.RecordingDelayed{Err: status.Err}, loop.Wait()
		}
	}
	return nil, loop.Wait()
}

// isPlanCurrent reports whether the plan still fits the claim and its class.
func (v *volumes) isPlanCurrent(p *provisioning.Plan, claim *corev1.PersistentVolumeClaim) bool {
	if claim == nil || claim.DeletionTimestamp != nil || claim.Spec.VolumeName != "" || !sameRequest(claim, p.Claim) {
		return false
	}
	class := v.cfg.Reader.Cache.Class(volume.ClassName(claim))
	return class != nil && class.UID == p.Class.UID
}

// sameRequest reports whether two versions of a claim request the same volume.
func sameRequest(a, b *corev1.PersistentVolumeClaim) bool {
	return a == b || equality.Semantic.DeepEqual(a.Spec, b.Spec) && maps.Equal(a.Labels, b.Labels) && maps.Equal(a.Annotations, b.Annotations)
}

// withdrawAll withdraws the operations for which the driver was not called. It must be called after the workers have stopped. The next process
// plans these claims again.
func (w *worker) withdrawAll() {
	for _, uid := range w.states.where(func(s provisioning.State) bool { _, ok := s.(provisioning.Beginning); return ok }) {
		w.states.takeAttempt(uid).span.End()
		w.operations.Withdraw(uid)
	}
}
