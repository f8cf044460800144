package deleter

import (
	"context"
	"errors"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file rereads objects from the API server right before a volume or its PersistentVolume (PV) is
// deleted, because the informer caches may be stale.

// errChanged ends an attempt without a failure. The watch event of the change starts the next attempt,
// if one is needed.
var errChanged = outcome.With(outcome.NotOurs, errors.New("the PersistentVolume has changed or is gone"))

// liveObjects are the objects that were read for one deletion. A nil object doesn't exist.
type liveObjects struct {
	// reader reads them, and its caches stand in for the objects that were not read.
	reader *lookup.Reader

	pv    *corev1.PersistentVolume
	class *storagev1.StorageClass
	// twins are the other PVs with the same handle or directory, by name.
	twins map[string]*corev1.PersistentVolume
	// onlyTwins reports that sharing must not add further twins from the cache.
	onlyTwins bool
	claims    map[types.NamespacedName]*corev1.PersistentVolumeClaim
	// cachedTwins are the twins as the caches had them before these reads.
	cachedTwins []*guard.Twin
	// attachments are keyed by the name of their PV.
	attachments map[string]*storagev1.VolumeAttachment
}

// readLive reads the objects that the cached verdict depends on. The twins and the attachments may
// take long, so they are read before pv. Only readSuccessor, which needs the live PVC, comes after it.
func (c *Controller) readLive(ctx context.Context, pv *corev1.PersistentVolume, cached judgement) (*liveObjects, error) {
	live := &liveObjects{
		reader:      c.reader,
		twins:       map[string]*corev1.PersistentVolume{},
		claims:      map[types.NamespacedName]*corev1.PersistentVolumeClaim{},
		attachments: map[string]*storagev1.VolumeAttachment{},
		cachedTwins: cached.cachedTwins,
	}

	if err := c.readTwins(ctx, live, cached); err != nil {
		return nil, err
	}
	if err := live.readAttachment(ctx, pv); err != nil {
		return nil, err
	}
	if err := c.readReleased(ctx, live, pv); err != nil {
		return nil, err
	}
	return live, live.readSuccessor(ctx, cached)
}

func (live *liveObjects) readAttachment(ctx context.Context, pv *corev1.PersistentVolume) error {
	err := live.reader.CheckDetachedLive(ctx, pv)
	if attached, ok := errors.AsType[*lookup.AttachedError](err); ok {
		live.attachments[pv.Name] = attached.Attachment()
		return nil
	}
	return err
}

// readReleased reads pv, its PVC and its StorageClass concurrently. It returns errChanged if pv no
// longer asks for the same deletion.
func (c *Controller) readReleased(ctx context.Context, live *liveObjects, pv *corev1.PersistentVolume) error {
	var errClaim, errClass, errPV error
	var reading sync.WaitGroup
	reading.Go(func() {
		errClaim = loop.Guard(ctx, "volumes", func() (err error) {
			live.claims[guard.ClaimOf(pv)], err = c.reader.Claimant(ctx, pv)
			return err
		})
	})
	reading.Go(func() {
		errClass = loop.Guard(ctx, "volumes", func() (err error) {
			live.class, err = c.protector.LiveClass(ctx, pv)
			return err
		})
	})
	live.pv, errPV = c.reader.LivePV(ctx, pv)
	reading.Wait()

	switch {
	case errPV != nil:
		return errPV
	case !c.sameDeletion(pv, live.pv), !c.sameDeletion(pv, c.reader.CachedPV(pv)):
		// The cache can be newer than live.pv, because the other reads may have taken longer.
		return errChanged
	case errClass != nil:
		return fmt.Errorf("read whether the StorageClass has a delete delay: %w", errClass)
	}
	c.protector.RememberClass(pv, live.class)
	return errClaim
}

// sameDeletion reports whether a newer version of a PV still asks for the deletion that was planned.
// now is nil if the PV is gone.
func (c *Controller) sameDeletion(planned, now *corev1.PersistentVolume) bool {
	if now == nil || !c.settings.OursPV(now) || !volume.ShouldDelete(now) {
		return false
	}
	sameClaim := planned.Spec.ClaimRef.UID == now.Spec.ClaimRef.UID && guard.ClaimOf(planned) == guard.ClaimOf(now)
	sameClass := storagehelpers.GetPersistentVolumeClass(planned) == storagehelpers.GetPersistentVolumeClass(now)
	return sameClaim && sameClass && c.reader.HandleOf(now) == c.reader.HandleOf(planned)
}

// volumeOf returns the volume of pv. It has the live class if pv names the class that was read.
func (live *liveObjects) volumeOf(pv *corev1.PersistentVolume) provisioning.Volume {
	v := live.reader.VolumeOf(pv)
	if storagehelpers.GetPersistentVolumeClass(pv) == storagehelpers.GetPersistentVolumeClass(live.pv) {
		v.Class = live.class
	}
	return v
}

func (live *liveObjects) claim(namespace, name string) *corev1.PersistentVolumeClaim {
	if claim, wasRead := live.claims[types.NamespacedName{Namespace: namespace, Name: name}]; wasRead {
		return claim
	}
	return live.reader.Cache.Claim(namespace, name)
}

func (live *liveObjects) attachmentsOf(pvName string) []*storagev1.VolumeAttachment {
	if attachment := live.attachments[pvName]; attachment != nil {
		return []*storagev1.VolumeAttachment{attachment}
	}
	return live.reader.Cache.AttachmentsOf(pvName)
}
