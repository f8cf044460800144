package deleter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// errChanged ends an attempt. The watch brings the change, and with it the next attempt if one is needed.
var errChanged = outcome.With(outcome.NotOurs, errors.New("the PersistentVolume has changed or is gone"))

// confirm checks immediately before DeleteVolume that nobody needs the volume. What may take long comes first, so that
// the PersistentVolume is the last thing that is read from the API server.
func (c *Controller) confirm(ctx context.Context, d provisioning.Deletion) error {
	reader := c.reader
	doomed := reader.VolumeOf(d.PV)
	doomed.Handle = d.Handle()
	if err := c.confirmUnshared(ctx, doomed); err != nil {
		if _, retained := errors.AsType[*provisioning.RetainedError](err); retained {
			_, changed := c.confirmReleased(ctx, d.PV)
			return cmp.Or(changed, err)
		}
		return err
	}
	if err := reader.CheckDetachedLive(ctx, d.PV); err != nil {
		return err
	}
	live, err := c.confirmReleased(ctx, d.PV)
	if err != nil {
		return err
	}
	if c.delayOf(live).Holds(time.Now()) {
		return fmt.Errorf("the volume %w", provisioning.ErrDelayed)
	}
	// The reads may have waited for the rate limit, and the caches have moved on.
	if err := c.checkUnused(doomed, reader.Sharing(doomed)); err != nil {
		return errors.New(err.Error()) // no RetainedError: a cache may delay a deletion, but not decide to keep the volume
	}
	return reader.CheckDetached(d.PV)
}

// confirmUnshared returns an error if another PersistentVolume needs the volume.
func (c *Controller) confirmUnshared(ctx context.Context, doomed provisioning.Volume) error {
	others, err := c.reader.LiveSharing(ctx, doomed)
	if err != nil {
		return err
	}
	if err := c.checkUnused(doomed, others); err != nil {
		return err
	}
	for _, other := range others { // all are released, if their phase is true
		if err := c.reader.CheckUnclaimed(ctx, other.PV); err != nil {
			return err
		}
	}
	return nil
}

// checkUnused is provisioning.CheckUnused with the saved volumes and with those that are about to be saved.
func (c *Controller) checkUnused(doomed provisioning.Volume, saved []provisioning.Volume) error {
	upcoming := c.operations.UpcomingVolumes(doomed, doomed.PV.Spec.ClaimRef.UID)
	return provisioning.CheckUnused(doomed, slices.Concat(c.withDelays(saved), upcoming))
}

// confirmReleased asks the API server whether pv must still be deleted and whether its claim is gone, both at once.
// It returns the current version of pv.
func (c *Controller) confirmReleased(ctx context.Context, pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	reader := c.reader
	unclaimed := make(chan error, 1)
	go func() {
		unclaimed <- loop.Guard(ctx, "volumes", func() error { return reader.CheckUnclaimed(ctx, pv) })
	}()
	live, err := reader.LivePV(ctx, pv)
	claimErr := <-unclaimed
	switch {
	case err != nil:
		return nil, err
	case !c.sameDeletion(pv, live), !c.sameDeletion(pv, reader.CachedPV(pv)): // the claim may have taken longer
		return nil, errChanged
	}
	return live, claimErr
}

// sameDeletion reports whether now, which is nil if it is gone, asks for the deletion that was planned.
func (c *Controller) sameDeletion(planned, now *corev1.PersistentVolume) bool {
	if now == nil || !c.settings.OursPV(now) || !volume.ShouldDelete(now) {
		return false
	}
	was, is := planned.Spec.ClaimRef, now.Spec.ClaimRef
	sameClaim := was.UID == is.UID && was.Namespace == is.Namespace && was.Name == is.Name
	return sameClaim && c.reader.HandleOf(now) == c.reader.HandleOf(planned)
}
