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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/pvpatch"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// A recreated PVC may get its released PersistentVolume (PV) back. If the class rebinds or the volume
// has had a delete delay, the deleter therefore marks the PV with the annotation deletion-begun
// before DeleteVolume, and waits until its cache shows the mark.

// markPatience is how long a worker waits for the cache to show a mark. After that, its live objects
// are too old, and the watch's event starts a new attempt. It is short, because a lagging cache that
// reaches the mark can still lack later changes. Another sidecar may have finished the deletion and
// given the directory to a new PVC, whose files a second call would erase.
const markPatience = 200 * time.Millisecond

// cacheLags is the verdict while the cache doesn't show the mark yet.
var cacheLags = judgement{
	Verdict: guard.Verdict{
		Action:        guard.AwaitSidecar,
		MayBeDeleting: true,
		Cause: errors.New("the deletion waits until the sidecar's watch of PersistentVolumes has caught up, " +
			"because a new PersistentVolume might use the volume"),
	},
	live: true,
}

// markDeletion marks the version of the PV that the guards have judged, so that no process gives the
// volume to a PVC from now on. It returns errOtherVersion if one may have done so already. Otherwise
// it returns the newest known version, which lacks the mark if a webhook has removed that.
func (c *Controller) markDeletion(ctx context.Context, judged *liveObjects) (*corev1.PersistentVolume, error) {
	ctx, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	marked, err := pvpatch.Apply(ctx, c.client, judged.pv.Name, rebind.MarkPatch(judged.pv))
	switch {
	case err == nil:
		return marked, nil
	case apierrors.IsConflict(err):
		return nil, errOtherVersion
	case apierrors.IsNotFound(err), ctx.Err() != nil:
		return nil, errChanged
	}

	// If the sidecar may not patch PVs, it can't give the volume to a PVC either. But an admission
	// policy may refuse just the mark, also with a 403. That is harmless only without rebinding.
	lacksPermission := pvpatch.LacksPermission(ctx, c.pvAccess, err)
	isHarmless := apierr.Refused(err) && !rebind.Enabled(judged.class)
	if !lacksPermission && !isHarmless {
		return nil, fmt.Errorf("record that the deletion begins: %w", err)
	}
	klog.FromContext(ctx).V(2).Info("Deleting the volume without marking its PersistentVolume", "reason", err.Error())
	return judged.pv, nil
}

// awaitMark waits briefly until the cache has reached the mark of live, if that has one, and reports
// whether it has. The cache then has every older PersistentVolume too, so a lagging watch can't hide
// one that has imported the volume during its delay.
func (c *Controller) awaitMark(ctx context.Context, live *corev1.PersistentVolume) bool {
	if !rebind.DeletionBegun(live) {
		return true
	}

	changed := make(chan struct{}, 1)
	c.states.update(live.UID, live.Name, func(s *state) { s.changed = changed })
	defer c.states.update(live.UID, live.Name, func(s *state) { s.changed = nil })

	ctx, cancel := context.WithTimeout(ctx, markPatience)
	defer cancel()
	for isBeforeMark(c.reader.CachedPV(live), live) {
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
func (c *Controller) notifyWorker(pv types.UID) {
	select {
	case c.states.get(pv).changed <- struct{}{}:
	default:
	}
}
