package lookup

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
)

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
