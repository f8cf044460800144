package lookup

import (
	"context"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/singleflight"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// nameIndex has the names of objects by a key.
type nameIndex map[string][]string

// sharedList tells of objects that a cache may lack after a takeover. One list is enough for all workers: a later change
// has a higher version than the takeover, so the cache has caught up when it shows that change. The zero value has not
// listed yet. Safe for concurrent use.
type sharedList struct {
	listing singleflight.Group
	index   atomic.Pointer[nameIndex] // nil before the list, and after the cache has caught up
}

// names returns the listed names for the key; none if the cache has caught up. Their objects may be gone by now.
// Concurrent callers also share the error of a list, and the next caller tries again.
func (s *sharedList) names(ctx context.Context, key string, caughtUp bool, list func(context.Context) (nameIndex, error)) ([]string, error) {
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
	index, _ := result.(nameIndex)
	return slices.Clone(index[key]), err
}

// sharingKeys returns the keys under which the index of listPVs has v, and with it the volumes that may have its data.
// No handle has a null character.
func sharingKeys(v provisioning.Volume) (keys []string) {
	if v.Handle != "" {
		keys = append(keys, v.Handle)
	}
	if v.Directory.Path != "" {
		keys = append(keys, "\x00path "+v.Directory.Path)
	}
	if v.NamesClaim() || hidesClaimName(v) {
		keys = append(keys, "\x00claim "+v.Claim.String())
	}
	return keys
}

// releasedPrefix comes before a key of sharingKeys for only those PersistentVolumes that ask for a deletion.
const releasedPrefix = "\x00released "

// listPVs returns the PersistentVolumes of the driver by their sharingKeys.
func (r *Reader) listPVs(ctx context.Context) (nameIndex, error) {
	index := nameIndex{}
	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, r.deletionClient().CoreV1().PersistentVolumes().List) {
		if err != nil {
			return nil, err
		}
		v := r.VolumeOf(pv)
		if v.Handle == "" || r.OnOtherNode(pv) {
			continue
		}
		for _, key := range sharingKeys(v) {
			index[key] = append(index[key], pv.Name)
			if volume.ShouldDelete(pv) {
				index[releasedPrefix+key] = append(index[releasedPrefix+key], pv.Name)
			}
		}
	}
	return index, nil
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
