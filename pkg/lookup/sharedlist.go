package lookup

import (
	"context"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/singleflight"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
)

// nameIndex has the names of objects by a key.
type nameIndex map[string][]string

// sharedList tells of objects that a cache may lack after a takeover. One list is enough for all workers: a later change
// has a higher version than the takeover, so the cache has caught up when it shows that change. The zero value has not
// listed yet. Safe for concurrent use.
type sharedList[Index nameIndex | guard.Index] struct {
	listing singleflight.Group
	index   atomic.Pointer[Index] // nil before the list, and after the cache has caught up
}

// get returns the read-only index of the listed objects, which may have changed by now; nil if the cache has caught up.
// Concurrent callers also share the error of a list, and the next caller tries again.
func (s *sharedList[Index]) get(ctx context.Context, caughtUp bool, list func(context.Context) (Index, error)) (Index, error) {
	if caughtUp {
		s.index.Store(nil)
		return nil, nil
	}
	result, err, _ := s.listing.Do("", func() (any, error) {
		if index := s.index.Load(); index != nil {
			return *index, nil
		}
		index, err := list(ctx)
		if err == nil {
			s.index.Store(&index)
		}
		return index, err
	})
	index, _ := result.(Index)
	return index, err
}

// listedVolumes returns the volumes of the driver as they were at the takeover; nil if the cache has caught up.
func (r *Reader) listedVolumes(ctx context.Context) (guard.Index, error) {
	return r.listedPVs.get(ctx, r.Cache.CaughtUp(cluster.PVs), r.listPVs)
}

func (r *Reader) listPVs(ctx context.Context) (guard.Index, error) {
	index := guard.Index{}
	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, r.deletionClient().CoreV1().PersistentVolumes().List) {
		if err != nil {
			return nil, fmt.Errorf("list PersistentVolumes: %w", err)
		}
		if r.HandleOf(pv) != "" {
			index.Add(r.VolumeOf(r.smallCopy(pv)))
		}
	}
	return index, nil
}

// smallCopy returns pv in a form that lets its page be freed. For nearly all, that is the object in the cache.
func (r *Reader) smallCopy(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	if cached := r.CachedPV(pv); cached != nil && pv.ResourceVersion != "" && cached.ResourceVersion == pv.ResourceVersion {
		return cached
	}
	pv.ManagedFields = nil
	return pv.DeepCopy()
}

// listAttachments returns the VolumeAttachments by the name of their PersistentVolume.
func (r *Reader) listAttachments(ctx context.Context) (nameIndex, error) {
	index := nameIndex{}
	client := r.deletionClient().StorageV1().VolumeAttachments()
	for attachment, err := range cluster.Items[storagev1.VolumeAttachment](ctx, client.List) {
		if err != nil {
			return nil, err
		}
		if pv := attachment.Spec.Source.PersistentVolumeName; pv != nil {
			index[*pv] = append(index[*pv], attachment.Name)
		}
	}
	return index, nil
}
