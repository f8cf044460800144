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

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file rereads objects from the API server right before a volume or its PersistentVolume (PV) is
// deleted, because the informer caches may be stale.

// errChanged ends an attempt without a failure. The informer event for the change starts the next
// attempt, if one is needed.
var errChanged = outcome.With(outcome.NotOurs, errors.New("the PersistentVolume has changed or is gone"))

// liveObjects are the objects that were read for one deletion. A nil object doesn't exist.
type liveObjects struct {
	// reader sends the requests. Its caches supply the objects that were not read.
	reader *lookup.Reader

	pv    *corev1.PersistentVolume
	class *storagev1.StorageClass

	// twins are the other PVs with the same handle or directory, or inside the volume, by name.
	twins map[string]*corev1.PersistentVolume
	// onlyTwins reports that only the twins that were read count, and not the others in the cache.
	onlyTwins bool
	claims    map[types.NamespacedName]*corev1.PersistentVolumeClaim
	// cachedTwins are the twins as the caches had them before these reads.
	cachedTwins []*deleteguard.Twin
	// attachments are keyed by the name of their PV.
	attachments map[string]*storagev1.VolumeAttachment
}

// readLive reads the objects that the cached verdict depends on. Reading the twins and the
// attachments may take long, so pv is read after them, and is as fresh as possible. Only
// readSuccessor comes later, because it needs the live PVC.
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

// readAttachment stores a VolumeAttachment of pv in live.attachments, if pv has one.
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
	var reads sync.WaitGroup
	reads.Go(func() {
		errClaim = loop.Guard(ctx, "volumes", func() (err error) { // loop.Guard turns a panic into an error.
			live.claims[deleteguard.ClaimOf(pv)], err = c.reader.Claimant(ctx, pv)
			return err
		})
	})
	reads.Go(func() {
		errClass = loop.Guard(ctx, "volumes", func() (err error) {
			live.class, err = c.protector.LiveClass(ctx, pv)
			return err
		})
	})
	live.pv, errPV = c.reader.LivePV(ctx, pv)
	reads.Wait()

	switch {
	case errPV != nil:
		return errPV
	case !c.sameDeletion(pv, live.pv), !c.sameDeletion(pv, c.reader.CachedPV(pv)):
		// The cached PV is checked too. It can be newer than live.pv if the other reads took longer.
		return errChanged
	case errClass != nil:
		return fmt.Errorf("read whether the StorageClass has a delete delay: %w", errClass)
	}

	c.protector.RememberClass(pv, live.class) // Its delay then counts even if the class is deleted.
	return errClaim
}

// sameDeletion reports whether a newer version of a PV still asks for the deletion that was planned.
// current is nil if the PV is gone.
func (c *Controller) sameDeletion(planned, current *corev1.PersistentVolume) bool {
	if current == nil || !c.settings.OursPV(current) || !volume.ShouldDelete(current) {
		return false
	}
	sameClaim := planned.Spec.ClaimRef.UID == current.Spec.ClaimRef.UID && deleteguard.ClaimOf(planned) == deleteguard.ClaimOf(current)
	sameClass := storagehelpers.GetPersistentVolumeClass(planned) == storagehelpers.GetPersistentVolumeClass(current)
	return sameClaim && sameClass && c.reader.HandleOf(current) == c.reader.HandleOf(planned)
}

// volumeOf returns the volume of pv, which may be a twin. If pv names the StorageClass that was
// read, the volume has the live class instead of the cached one.
func (live *liveObjects) volumeOf(pv *corev1.PersistentVolume) provisioning.BackingVolume {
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
