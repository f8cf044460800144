package deleter

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// errChanged ends an attempt. The watch brings the change, and with it the next attempt if one is needed.
var errChanged = outcome.With(outcome.NotOurs, errors.New("the PersistentVolume has changed or is gone"))

// cachedFacts returns the facts about pv from the caches and from the memory of this process. It sends no request.
func (c *Controller) cachedFacts(pv *corev1.PersistentVolume) guard.Facts {
	doomed := c.reader.VolumeOf(pv)
	// These come before the cache is read, because a volume stops being upcoming when the cache has its PersistentVolume.
	upcoming := c.operations.UpcomingVolumes(doomed, pv.Spec.ClaimRef.UID)
	objects := guard.Objects{
		Settings: c.settings, Claim: c.cache.Claim, Sharing: c.reader.Sharing, AttachmentsOf: c.cache.AttachmentsOf,
	}
	f := objects.Facts(doomed, time.Now())
	// The cache of claims often learns of a deletion later than the cache of PersistentVolumes learns of the release.
	// So only the API server is asked whether the volume's own claim still exists.
	if f.Claim != nil && f.Claim.UID == pv.Spec.ClaimRef.UID {
		f.Claim = nil
	}
	for _, v := range upcoming {
		if v.PV == nil { // the others are in the cache
			f.Others = append(f.Others, guard.Other{Volume: v})
		}
	}
	return c.withMemory(f)
}

// withMemory adds what only this process knows: when it saw releases, and what it is working on.
func (c *Controller) withMemory(f guard.Facts) guard.Facts {
	pv := f.Volume.PV
	f.Delay = c.delayOf(pv)
	for i := range f.Others {
		if other := &f.Others[i]; other.PV != nil && volume.ShouldDelete(other.PV) {
			other.Delayed = other.Delayed && c.delayOf(other.PV).Holds(f.Now)
			s := c.states.get(other.PV.UID)
			other.Leaving = s.leaving || s.volume != volumeExists
		}
	}
	if c.clones != nil {
		f.RecordsUnread = !c.recordsRead.Load()
		f.Clones = c.clones.Clones(pv.Spec.ClaimRef, c.releasedAt(pv))
	}
	return f
}

// liveFacts returns the facts about pv from the API server. holder is the PersistentVolume that has its data according
// to the caches: then no other one is read, since thousands may have one directory. It is nil for none.
//
// What may take long comes first, so that pv is the last thing that is read.
func (c *Controller) liveFacts(ctx context.Context, pv, holder *corev1.PersistentVolume) (guard.Facts, error) {
	f := guard.Facts{Settings: c.settings}
	var err error
	if f.Others, err = c.liveOthers(ctx, c.reader.VolumeOf(pv), holder); err != nil {
		return f, err
	}
	err = c.reader.CheckDetachedLive(ctx, pv)
	if attached, ok := errors.AsType[*lookup.AttachedError](err); ok {
		f.AttachedTo = attached.Node()
	} else if err != nil {
		return f, err
	}
	live, claim, err := c.readReleased(ctx, pv)
	if err != nil {
		return f, err
	}
	f.Now, f.Volume, f.Claim = time.Now(), c.reader.VolumeOf(live), claim
	return c.withMemory(f), nil
}

// liveOthers reads the PersistentVolumes that may have the data of doomed, and the claims of the released ones.
func (c *Controller) liveOthers(
	ctx context.Context, doomed provisioning.Volume, holder *corev1.PersistentVolume,
) (others []guard.Other, err error) {
	var sharing []provisioning.Volume
	if holder == nil {
		sharing, err = c.reader.LiveSharing(ctx, doomed)
	} else if holder, err = c.reader.LivePV(ctx, holder); holder != nil {
		sharing = []provisioning.Volume{c.reader.VolumeOf(holder)}
	}
	if err != nil {
		return nil, err
	}
	for _, v := range sharing {
		other := guard.Other{Volume: v}
		if volume.ShouldDelete(v.PV) {
			if other.Claimant, err = c.reader.Claimant(ctx, v.PV); err != nil {
				return nil, err
			}
		}
		others = append(others, other)
	}
	return others, nil
}

// readReleased reads pv and the claim with the name in its claimRef from the API server, both at once. The error is
// errChanged if pv no longer asks for the same deletion.
func (c *Controller) readReleased(
	ctx context.Context, pv *corev1.PersistentVolume,
) (live *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim, err error) {
	claimRead := make(chan error, 1)
	go func() {
		claimRead <- loop.Guard(ctx, "volumes", func() (err error) {
			claim, err = c.reader.Claimant(ctx, pv)
			return err
		})
	}()
	live, err = c.reader.LivePV(ctx, pv)
	claimErr := <-claimRead
	switch {
	case err != nil:
		return nil, nil, err
	case !c.sameDeletion(pv, live), !c.sameDeletion(pv, c.reader.CachedPV(pv)): // the claim may have taken longer
		return nil, nil, errChanged
	}
	return live, claim, claimErr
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
