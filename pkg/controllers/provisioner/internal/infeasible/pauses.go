package infeasible

import (
	"context"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Pauses decides when to retry a paused claim, whose CreateVolume request can't succeed without a
// change, for example after InvalidArgument. It is safe for concurrent use.
type Pauses struct {
	reader   *lookup.Reader
	states   *claimstate.Table
	claims   *loop.Loop[types.UID]
	retryMax time.Duration
	versions *versions
}

// New returns the Pauses for the claims in the given workqueue.
func New(parts *shared.Parts, states *claimstate.Table, claims *loop.Loop[types.UID]) *Pauses {
	return &Pauses{
		reader:   parts.Reader,
		states:   states,
		claims:   claims,
		retryMax: parts.RetryMax,
		versions: newVersions(),
	}
}

// metadataPause is the shortest pause if only labels or third-party annotations change. Some drivers
// read them, so a change may be the fix. But a controller may also update them several times a second.
const metadataPause = 10 * time.Second

// StillBlocked reports whether the claim must keep waiting, because its pause isn't over and
// neither the claim nor its class, VolumeAttributesClass or Secret has changed. If it must wait,
// next tells the workqueue when to retry.
func (p *Pauses) StillBlocked(
	ctx context.Context, s provisioning.Blocked, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (blocked bool, next loop.Result) {
	remaining := time.Until(p.endOfPause(s, claim.UID))
	if class == nil || remaining <= 0 {
		return false, loop.Done()
	}

	// A driver that has restarted, or has served a new claim, may accept the request. Only the claims
	// that the queue has woken try that, or each restart would cost a call for every paused claim.
	mayBeRepaired := p.claims.WokenAfterReconnect(claim.UID) || p.claims.WokenAfterSuccess(claim.UID)
	requestChanged := !claimstate.SameClassVersion(class, s.Plan.Class) || !claimstate.SameRequest(claim, s.Plan.Claim)
	// The holder is the PersistentVolume that already has the volume which the driver returned.
	holder := p.states.HolderFor(claim.UID)
	holderIsGone := holder != "" && p.reader.Cache.PV(holder) == nil
	if mayBeRepaired || requestChanged || holderIsGone {
		return false, loop.Done()
	}

	// If the driver has returned the volume of another claim, no change of the attributes or the
	// Secret would help, so they aren't worth a request to the API server.
	if holder == "" {
		if changed := p.attributesOrSecretChanged(ctx, s); changed {
			return false, loop.Done()
		}
	}

	if !sameMetadata(claim, s.Plan.Claim) {
		pause := backoff.Pause(p.retryMax)
		refusedAt := s.Until.Add(-pause)
		left := min(pause, metadataPause) - time.Since(refusedAt)
		return left > 0, loop.RequeueAfter(left)
	}

	// Queue the claim for the end of the pause. The backoff alone could end just before that, and the
	// claim would then wait for another full backoff. That extra wait is welcome only if the claim
	// was denied the volume that the driver returned, because each call reports that volume again.
	if !p.states.IsWithheld(claim.UID) {
		p.claims.AddAfter(claim.UID, remaining)
	}
	return true, loop.Requeue()
}

// deletionRetries is how many retries of a deletion a paused claim waits for, beyond its usual pause.
const deletionRetries = 3

// endOfPause returns when the claim is retried if nothing changes. That is later than usual if the
// driver has returned a volume that is about to be deleted. A deletion that outlasts its timeout
// succeeds only if a retry finds the volume gone, and a call for this claim would recreate it.
func (p *Pauses) endOfPause(s provisioning.Blocked, claim types.UID) time.Time {
	holder := p.reader.Cache.PV(p.states.HolderFor(claim))
	if holder == nil || !volume.ShouldDelete(holder) {
		return s.Until
	}
	return s.Until.Add(deletionRetries * p.retryMax)
}

// sameMetadata reports whether two versions of a claim have the same labels and annotations. It
// ignores the annotation of kubectl apply, because the cache drops it.
func sameMetadata(a, b *corev1.PersistentVolumeClaim) bool {
	annotations := func(claim *corev1.PersistentVolumeClaim) map[string]string {
		kept := maps.Clone(claim.Annotations)
		delete(kept, wellknown.AnnLastApplied)
		return kept
	}
	return maps.Equal(a.Labels, b.Labels) && maps.Equal(annotations(a), annotations(b))
}
