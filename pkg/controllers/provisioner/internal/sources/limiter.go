package sources

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
)

// Limiter limits the concurrent CreateVolume calls that clone one claim or restore one snapshot
// (--max-creates-per-source). It is safe for concurrent use.
type Limiter struct {
	// seating is nil if there is no limit.
	seating  *seating
	claims   *loop.Loop[types.UID]
	retryMax time.Duration
}

// NewLimiter returns a Limiter that adds claims to the workqueue in turn. A limit of 0 means no limit.
func NewLimiter(parts *shared.Parts, limit int, claims *loop.Loop[types.UID]) (*Limiter, error) {
	l := &Limiter{seating: newSeating(limit, claims.Add), claims: claims, retryMax: parts.RetryMax}
	if l.seating == nil || parts.Registerer == nil {
		return l, nil
	}
	return l, parts.Registerer.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Subsystem: "controller",
		Name:      "creates_waiting_for_source",
		Help:      "PVCs that are waiting because the limit of concurrent creates for their source is reached.",
	}, func() float64 { return float64(l.Waiting()) }))
}

// Acquire reports whether the limit allows the claim's next call now. If it doesn't, the claim is
// queued when it is its turn.
func (l *Limiter) Acquire(ctx context.Context, claim *corev1.PersistentVolumeClaim, op provisioning.Operation) bool {
	key := source.Key(claim)
	if l.seating.tryAcquire(claim.UID, key, op.Calls.Unanswered) {
		return true
	}
	trace.RecordRequeue(ctx)
	klog.FromContext(ctx).V(4).Info("The limit of concurrent creates for this source is reached, waiting", "source", key)
	return false
}

// Release undoes Acquire. A claim that waits for its turn loses its place.
func (l *Limiter) Release(claim types.UID, op provisioning.Operation) {
	// After a temporary error such as a timeout, the driver may still be working on the volume, so
	// the operation keeps counting against the limit. That lasts at most RetryMax, so that a driver
	// which never finishes doesn't block other claims.
	busyFor := time.Until(op.BusySince.Add(l.retryMax))
	l.seating.release(claim, busyFor > 0)
	if busyFor > 0 && l.seating != nil && op.Plan.Source.Kind != source.None {
		l.claims.AddAfter(claim, busyFor) // The claim's backoff may be longer than that.
	}
}

// MarkBusy counts an operation of an earlier process against the limit, because the driver may
// still be working on it.
func (l *Limiter) MarkBusy(claim *corev1.PersistentVolumeClaim) {
	l.seating.markBusy(claim.UID, source.Key(claim))
}

// Drain drops all claims except those with a running call. It must be called when the workqueue stops.
func (l *Limiter) Drain() { l.seating.drain() }

// Waiting returns the number of claims that wait for their turn. The Limiter must have a limit.
func (l *Limiter) Waiting() int { return l.seating.waiting() }

// Len returns the number of claims and sources that are remembered. The Limiter must have a limit.
func (l *Limiter) Len() int {
	l.seating.mu.Lock()
	defer l.seating.mu.Unlock()
	return len(l.seating.keys) + len(l.seating.keyOf)
}
