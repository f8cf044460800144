package lookup

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// LivePVsByHandle is like PVsByHandle, but reads from the API server.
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
			same = append(same, pv.DeepCopy()) // The copy lets the page of the list be freed.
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

// CheckUnclaimed reads the claim from the API server, and passes it to Settings.CheckUnclaimed. pv
// must have a claimRef.
//
// Deprecated: use Claimant and Settings.CheckUnclaimed.
func (r *Reader) CheckUnclaimed(ctx context.Context, pv *corev1.PersistentVolume) error {
	claim, err := r.Claimant(ctx, pv)
	if err != nil {
		return err
	}
	return r.Settings.CheckUnclaimed(pv, claim)
}

// DeletionFacts returns the cached objects that the deletion of the volume depends on. unsavedPV is
// the name of a PersistentVolume that is being created for the volume, or empty if there is none.
//
// Deprecated: with these facts, provisioning.PlanDeletion makes volumes of one known directory wait
// for each other. The deleter uses RequestFacts, and judges the other volumes itself.
func (r *Reader) DeletionFacts(pv *corev1.PersistentVolume, unsavedPV string) provisioning.DeletionFacts {
	facts := r.RequestFacts(pv)
	facts.UnsavedPV = unsavedPV
	facts.Volume = r.VolumeOf(pv)
	for _, other := range r.Sharing(facts.Volume) {
		if other.Handle == facts.Volume.Handle && !other.Delayed {
			facts.SameHandle = append(facts.SameHandle, other.PV)
		} else {
			facts.SamePlace = append(facts.SamePlace, other)
		}
	}
	return facts
}

// indexesOf returns the indexes of the cache. A program that embeds the sidecar may supply a Cache
// without indexes, and then gets the fallback unindexed.
func indexesOf(cache Cache) deletionIndexes {
	if indexes, ok := cache.(deletionIndexes); ok {
		return indexes
	}
	return unindexed{cache}
}

// unindexed implements deletionIndexes for a Cache without indexes. It scans all PersistentVolumes
// if the cache is a pvFinder, and otherwise finds none. It doesn't find any claims.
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

// ReleasedPVsByPath also returns PVs that are not released, which its caller filters out.
func (u unindexed) ReleasedPVsByPath(path string) []*corev1.PersistentVolume {
	return u.PVsByPath(path)
}

func (unindexed) ClaimsAskingFor(string) []*corev1.PersistentVolumeClaim { return nil }
