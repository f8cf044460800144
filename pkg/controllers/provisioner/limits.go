package provisioner

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
)

// acquireLimits reports whether the limits allow the next call of the operation now. If not, the claim is queued when they do.
func (w *worker) acquireLimits(ctx context.Context, claim *corev1.PersistentVolumeClaim, op provisioning.Operation) bool {
	if op.Recovered && !w.recoveryLimiter.tryAcquire(claim.UID, "recovered", true) {
		return false
	}
	key := source.Key(claim)
	if w.sourceLimiter.tryAcquire(claim.UID, key, op.Calls.Unanswered) {
		return true
	}
	trace.RecordRequeue(ctx)
	klog.FromContext(ctx).V(4).Info("The limit of concurrent creates for this source is reached, waiting", "source", key)
	return false
}

// releaseLimits releases what acquireLimits has acquired, unless the claim waits for a limit or for its operation to be recorded. next is the
// result of processing the claim.
func (w *worker) releaseLimits(uid types.UID, next loop.Result) {
	if next == loop.Wait() {
		return
	}
	w.recoveryLimiter.release(uid, false)
	op, _ := provisioning.OperationOf(w.states.get(uid))
	// An operation counts as busy for at most RetryMax, so that a driver which never finishes it does not block other claims.
	w.sourceLimiter.release(uid, !op.BusySince.IsZero() && time.Since(op.BusySince) < w.cfg.RetryMax)
}
