package lookup

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// LivePVsByHandle is PVsByHandle with the objects of the API server.
//
// Deprecated: each call lists all PersistentVolumes. Use OtherPVs.
func (r *Reader) LivePVsByHandle(ctx context.Context, handle string) ([]*corev1.PersistentVolume, error) {
	handleOf := provisioning.HandleOf(r.Settings.Driver, r.Translator)
	var same []*corev1.PersistentVolume
	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, r.Client.CoreV1().PersistentVolumes().List) {
		if err != nil {
			return nil, fmt.Errorf("list PersistentVolumes with volume %q: %w", handle, err)
		}
		if handleOf(pv) == handle && !r.OnOtherNode(pv) {
			same = append(same, pv.DeepCopy()) // so that the page can be freed
		}
	}
	return same, nil
}

// CheckUnused returns provisioning.ErrVolumeInUse if a PersistentVolume has the volume handle.
//
// Deprecated: it does not know of volumes with the same directory. Use CheckVolumeUnused.
func (r *Reader) CheckUnused(ctx context.Context, handle string) error {
	return r.CheckVolumeUnused(ctx, provisioning.Volume{Handle: handle})
}

// CheckUnclaimed is Settings.CheckUnclaimed with the claim of the API server. pv must have a claimRef.
//
// Deprecated: use Claimant and Settings.CheckUnclaimed.
func (r *Reader) CheckUnclaimed(ctx context.Context, pv *corev1.PersistentVolume) error {
	claim, err := r.Claimant(ctx, pv)
	if err != nil {
		return err
	}
	return r.Settings.CheckUnclaimed(pv, claim)
}

// DeletionFacts returns the objects that the deletion of the volume depends on, from the caches. unsavedPV is the name of a PersistentVolume that
// is being created for the volume; empty for none.
//
// Deprecated: with these facts, provisioning.PlanDeletion makes volumes of one known directory wait for each other. The
// deleter uses RequestFacts, and judges the other volumes itself.
func (r *Reader) DeletionFacts(pv *corev1.PersistentVolume, unsavedPV string) provisioning.DeletionFacts {
	f := r.RequestFacts(pv)
	f.UnsavedPV = unsavedPV
	f.Volume = r.VolumeOf(pv)
	for _, other := range r.Sharing(f.Volume) {
		if other.Handle == f.Volume.Handle && !other.Delayed {
			f.SameHandle = append(f.SameHandle, other.PV)
		} else {
			f.SamePlace = append(f.SamePlace, other)
		}
	}
	return f
}

// indexesOf returns the indexes of the cache. That of an embedding program may have been written without them.
func indexesOf(cache Cache) deletionIndexes {
	if indexes, ok := cache.(deletionIndexes); ok {
		return indexes
	}
	return unindexed{cache}
}

// unindexed implements deletionIndexes as far as the cache can iterate over its PersistentVolumes.
type unindexed struct{ cache Cache }

type pvFinder interface {
	FindPVs(match func(*corev1.PersistentVolume) bool) []*corev1.PersistentVolume
}

var _ pvFinder = (*cluster.Informers)(nil)

func (u unindexed) PVsByPath(path string) []*corev1.PersistentVolume {
	finder, ok := u.cache.(pvFinder)
	if !ok {
		return nil
	}
	return finder.FindPVs(func(pv *corev1.PersistentVolume) bool { return directory.OfPV(pv).Path == path })
}

// ReleasedPVsByPath may return more, because its caller leaves out those that are not released.
func (u unindexed) ReleasedPVsByPath(path string) []*corev1.PersistentVolume {
	return u.PVsByPath(path)
}

func (unindexed) ClaimsAskingFor(string) []*corev1.PersistentVolumeClaim { return nil }
