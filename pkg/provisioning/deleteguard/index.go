package deleteguard

import (
	"iter"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// Index finds the volumes that share data, for a caller that has a list of PVs and no cache.
type Index map[indexKey][]*corev1.PersistentVolume

// indexKey has a volume handle, the path of a directory, or one of directory.Directory.Enclosures.
type indexKey struct {
	handle    string
	path      string
	enclosure string
}

func keysOf(v provisioning.BackingVolume) [2]indexKey {
	return [...]indexKey{{handle: v.Handle}, {path: v.Directory.Path}}
}

// Add adds the PersistentVolume of v.
func (index Index) Add(v provisioning.BackingVolume) {
	for _, key := range keysOf(v) {
		if key != (indexKey{}) {
			index[key] = append(index[key], v.PV)
		}
	}
	for _, enclosure := range v.Directory.Enclosures(directory.MayBeHandWritten(v.PV)) {
		key := indexKey{enclosure: enclosure}
		index[key] = append(index[key], v.PV)
	}
}

// Candidates returns the PVs that have the handle of v or the path that it erases. Some may appear
// twice. The caller may modify the slice.
func (index Index) Candidates(v provisioning.BackingVolume) []*corev1.PersistentVolume {
	if !v.Directory.Known {
		return slices.Clone(index[indexKey{handle: v.Handle}])
	}
	return slices.Concat(index[indexKey{handle: v.Handle}], index[indexKey{path: v.Directory.Path}])
}

// Inside yields the PVs that may be inside v, in the order in which they were added. Some may appear twice.
func (index Index) Inside(v provisioning.BackingVolume) iter.Seq[*corev1.PersistentVolume] {
	return func(yield func(*corev1.PersistentVolume) bool) {
		for _, key := range v.Directory.KeysOfVolume(v.Name, v.Handle) {
			for _, pv := range index[indexKey{enclosure: key}] {
				if !yield(pv) {
					return
				}
			}
		}
	}
}
