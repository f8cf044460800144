package deleter

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// A recreated PVC may get its released PersistentVolume (PV) back (rebinding), but not once the deletion
// has begun. So if the class rebinds or the volume has had a delete delay, the deleter marks the PV with
// the annotation deletion-begun before DeleteVolume, and waits until its cache shows the mark.

// markTimeout is how long a worker waits for the cache to show a mark. After that, the objects that
// the worker has read are too old, and the informer event for the mark starts a new attempt.
//
// The timeout is short, because a lagging cache that reaches the mark can still lack later changes.
// Another sidecar may have finished the deletion and given the directory to a new PVC. A second
// DeleteVolume call would erase the files of that PVC.
const markTimeout = 200 * time.Millisecond

// cacheLags is the verdict while the cache doesn't show the mark yet.
var cacheLags = judgement{
	Action:        deleteguard.AwaitSidecar,
	MayBeDeleting: true,
	Cause: errors.New(hint.CachesLag + "'s watch of PersistentVolumes has caught up, " +
		"because a new PersistentVolume might use the volume"),
	isLive: true,
}

// markDeletion marks the PV, so that no process gives the volume to a PVC from now on. It marks only
// the version that the guards have judged. If the PV has changed, a PVC may already have it, and the
// error is errOtherVersion. The returned PV is the newest known version. It lacks the mark if a
// webhook has removed the mark, or if a harmless refusal has prevented it.
func (c *Controller) markDeletion(ctx context.Context, judged *liveObjects) (*corev1.PersistentVolume, error) {
	ctx, cancel := loop.UntilStop(ctx)
	defer cancel()

	marked, err := shared.ApplyPatch(ctx, c.client, judged.pv.Name, rebind.MarkPatch(judged.pv))
	switch {
	case err == nil:
		return marked, nil
	case apierrors.IsConflict(err):
		return nil, errOtherVersion
	case apierrors.IsNotFound(err), ctx.Err() != nil:
		return nil, errChanged
	}

	// The volume may be deleted without the mark in two cases. If RBAC forbids the sidecar to patch
	// PVs, the sidecar can't rebind the volume either. And if an admission policy refuses just the
	// mark, which can also be a 403, that is harmless as long as the class doesn't rebind.
	lacksPermission := shared.LacksPermission(ctx, c.pvAccess, err)
	isHarmless := apierr.Refused(err) && !rebind.Enabled(judged.class)
	if !lacksPermission && !isHarmless {
		return nil, fmt.Errorf("record that the deletion begins: %w", err)
	}
	klog.FromContext(ctx).V(2).Info("Deleting the volume without marking its PersistentVolume", "reason", err.Error())
	return judged.pv, nil
}

// awaitMark waits up to markTimeout until the cache shows the mark on livePV. It returns false after
// a timeout, and true at once if livePV has no mark. A cache that shows the mark also has every
// older PV. So a lagging watch can't hide a PV that has imported the volume during the delete delay.
func (c *Controller) awaitMark(ctx context.Context, livePV *corev1.PersistentVolume) bool {
	if !rebind.DeletionBegun(livePV) {
		return true
	}

	changed := make(chan struct{}, 1)
	c.states.update(livePV.UID, livePV.Name, func(s *state) { s.pvChanged = changed })
	defer c.states.update(livePV.UID, livePV.Name, func(s *state) { s.pvChanged = nil })

	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	for isBeforeMark(c.reader.CachedPV(livePV), livePV) {
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// isBeforeMark reports whether the cached PV is older than the mark. cached is nil if the PV is gone.
func isBeforeMark(cached, marked *corev1.PersistentVolume) bool {
	if cached == nil || rebind.DeletionBegun(cached) {
		return false
	}
	// Another controller may have removed the mark again, so only the resource versions can tell.
	order, err := resourceversion.CompareResourceVersion(cached.ResourceVersion, marked.ResourceVersion)
	return err != nil || order < 0
}

// notifyWorker wakes the worker that is in awaitMark for the PersistentVolume, if there is one.
func (c *Controller) notifyWorker(pvUID types.UID) {
	select {
	case c.states.get(pvUID).pvChanged <- struct{}{}:
	default: // No worker waits, or it has already been signaled.
	}
}
