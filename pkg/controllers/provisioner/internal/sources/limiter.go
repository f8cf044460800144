package sources

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// Limiter limits the concurrent CreateVolume calls that clone one claim or restore one snapshot
// (--max-creates-per-source). It is safe for concurrent use.
type Limiter struct {
	// semaphore counts the calls for each source. If there is no limit, it is nil and allows every
	// call. Only Waiting and Len can't be used with a nil semaphore.
	semaphore  *keyedSemaphore
	claimQueue *loop.Loop[types.UID]
	// retryMax is the longest backoff of a claim.
	retryMax time.Duration
}

// NewLimiter returns a Limiter that allows limit calls for each source, or any number if limit is
// 0. When the turn of a waiting claim comes, the Limiter adds that claim to claimQueue.
func NewLimiter(parts *shared.Parts, limit int, claimQueue *loop.Loop[types.UID]) (*Limiter, error) {
	l := &Limiter{
		semaphore:  newKeyedSemaphore(limit, claimQueue.Add),
		claimQueue: claimQueue,
		retryMax:   parts.RetryMax,
	}
	if l.semaphore == nil || parts.Registerer == nil {
		return l, nil // Either no claim ever waits, or metrics are disabled.
	}

	return l, parts.Registerer.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Subsystem: "controller",
		Name:      "creates_waiting_for_source",
		Help:      "PVCs that are waiting because the limit of concurrent creates for their source is reached.",
	}, func() float64 { return float64(l.Waiting()) }))
}

// Acquire reports whether the claim may make its next call now. If it may, the caller must call
// Release afterwards. If not, the claim waits in line, and is queued when its turn comes.
func (l *Limiter) Acquire(ctx context.Context, claim *corev1.PersistentVolumeClaim, op provisioning.Operation) bool {
	key := source.Key(claim)
	// If an earlier call for the claim got no final answer, the claim goes ahead of the other claims.
	if l.semaphore.tryAcquire(claim.UID, key, op.Calls.Unanswered) {
		return true
	}
	trace.RecordRequeue(ctx)
	klog.FromContext(ctx).V(4).Info("The limit of concurrent creates for this source is reached, waiting", "source", key)
	return false
}

// Release undoes Acquire. A claim that waits for its turn loses its place.
func (l *Limiter) Release(claim types.UID, op provisioning.Operation) {
	// After a temporary error such as a timeout, the driver may still be working on the volume. The
	// claim is then busy, and keeps counting against the limit. It counts for at most retryMax, so that
	// a driver which never finishes doesn't block other claims. busyFor is the time that remains. It is
	// negative if that time is over, or if the claim isn't busy and BusySince is zero.
	busyFor := time.Until(op.BusySince.Add(l.retryMax))
	l.semaphore.release(claim, busyFor > 0)

	// A busy claim doesn't stop counting by itself, so a worker must call Release again once busyFor
	// has passed. The claim's backoff may be longer than busyFor, so queue the claim for that moment.
	if busyFor > 0 && l.semaphore != nil && op.Plan.Source.Kind != source.None {
		l.claimQueue.AddAfter(claim, busyFor)
	}
}

// MarkBusy counts an operation of an earlier process against the limit, because the driver may
// still be working on it.
func (l *Limiter) MarkBusy(claim *corev1.PersistentVolumeClaim) {
	l.semaphore.markBusy(claim.UID, source.Key(claim))
}

// Drain forgets all claims except those with a running call. It must be called when the workqueue
// stops, because a waiting claim would then never use its turn.
func (l *Limiter) Drain() { l.semaphore.drain() }

// Waiting returns the number of claims that wait for their turn. The Limiter must have a limit.
func (l *Limiter) Waiting() int { return l.semaphore.waiting() }

// Len returns the number of claims and sources that the Limiter remembers, so that tests can detect
// leaked entries. The Limiter must have a limit.
func (l *Limiter) Len() int {
	l.semaphore.mu.Lock()
	defer l.semaphore.mu.Unlock()
	return len(l.semaphore.keys) + len(l.semaphore.keyOf)
}
