package infeasible

import (
	"context"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Pauses decides when to retry a paused claim, whose CreateVolume request can't succeed without a
// change, for example after InvalidArgument. It is safe for concurrent use.
type Pauses struct {
	reader     *lookup.Reader
	states     *claimstate.Table
	claimQueue *loop.Loop[types.UID]
	retryMax   time.Duration
	versions   *versions
}

// New returns the Pauses for the claims in the given workqueue.
func New(parts *shared.Parts, states *claimstate.Table, claimQueue *loop.Loop[types.UID]) *Pauses {
	return &Pauses{
		reader:     parts.Reader,
		states:     states,
		claimQueue: claimQueue,
		retryMax:   parts.RetryMax,
		versions:   newVersions(),
	}
}

// metadataPause is the shortest pause if only labels or third-party annotations change. Some drivers
// read them, so a change may be the fix. But a controller may also update them several times a second.
const metadataPause = 10 * time.Second

// StillBlocked reports whether the claim must keep waiting, because its pause isn't over and
// neither the claim nor its class, VolumeAttributesClass or Secret has changed. If it must wait,
// next tells the workqueue when to retry.
func (p *Pauses) StillBlocked(
	ctx context.Context, state provisioning.Blocked, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (blocked bool, next loop.Result) {
	remaining := time.Until(p.endOfPause(state, claim.UID))
	if class == nil || remaining <= 0 {
		return false, loop.Done()
	}

	// The driver may accept the request now if it has restarted, or has just served a new claim.
	// The workqueue wakes only a few claims to find out. If all paused claims tried, each restart
	// would cost a call for every one of them.
	mayBeRepaired := p.claimQueue.WokenAfterReconnect(claim.UID) || p.claimQueue.WokenAfterSuccess(claim.UID)
	requestChanged := !claimstate.SameClassVersion(class, state.Plan.Class) ||
		!claimstate.SameRequest(claim, state.Plan.Claim)
	// A claim also pauses if the driver has returned a volume that another PersistentVolume already
	// has. That PersistentVolume is called the holder.
	holder := p.states.HolderFor(claim.UID)
	holderIsGone := holder != "" && p.reader.Cache.PV(holder) == nil
	if mayBeRepaired || requestChanged || holderIsGone {
		return false, loop.Done()
	}

	// If the driver has returned the volume of another claim, no change of the attributes or the
	// Secret would help, so they aren't worth a request to the API server.
	if holder == "" {
		if changed := p.attributesOrSecretChanged(ctx, state); changed {
			return false, loop.Done()
		}
	}

	// If only labels or annotations have changed, shorten the pause to metadataPause.
	if !sameMetadata(claim, state.Plan.Claim) {
		fullPause := backoff.Pause(p.retryMax)
		refusedAt := state.Until.Add(-fullPause)
		shortRemaining := min(fullPause, metadataPause) - time.Since(refusedAt)
		return shortRemaining > 0, loop.RequeueAfter(shortRemaining)
	}

	// Queue the claim for the end of the pause. Its backoff could end just before the pause does,
	// and the claim would then wait for another full backoff. The exception is a claim that was
	// denied the volume which the driver returned. Each of its calls reports that volume to the
	// administrator again, so the extra wait is welcome.
	if !p.states.IsWithheld(claim.UID) {
		p.claimQueue.AddAfter(claim.UID, remaining)
	}
	return true, loop.Requeue()
}

// deletionRetries is how much longer a claim pauses if its holder is about to be deleted, as a
// multiple of the longest backoff. That gives the deleter time for its retries.
const deletionRetries = 3

// endOfPause returns when the claim is retried if nothing changes.
func (p *Pauses) endOfPause(state provisioning.Blocked, claim types.UID) time.Time {
	holder := p.reader.Cache.PV(p.states.HolderFor(claim))
	if holder == nil || !volume.ShouldDelete(holder) {
		return state.Until
	}
	// The driver has returned a volume that is about to be deleted. If DeleteVolume times out, the
	// deletion succeeds only when a retry finds the volume gone. A call for this claim would
	// recreate the volume before that retry, so the claim pauses longer.
	return state.Until.Add(deletionRetries * p.retryMax)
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
