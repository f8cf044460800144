package cluster

import (
	"iter"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// pvsByEnclosure names the index that finds the PersistentVolumes (PVs) inside a volume. Like an index, it
// has buckets for keys, but one PV can be in several of them.
const pvsByEnclosure = "enclosure"

func enclosureBuckets(obj any) ([]string, error) {
	keys := enclosuresOf(obj)
	for i, key := range keys {
		keys[i] = enclosureBucket(key)
	}
	return keys, nil
}

// enclosureBucket gives each depth its own buckets. All volumes may have the same parent, and a lookup
// that happened to share its bucket would go through all of them.
func enclosureBucket(key string) string {
	return strconv.Itoa(strings.Count(key, "/")) + "/" + bucketOf(key)
}

// enclosuresOf returns directory.Directory.Enclosures for a stored PV. A provisioned PV of most drivers
// has none.
func enclosuresOf(obj any) []string {
	switch pv := obj.(type) {
	case *corev1.PersistentVolume:
		dir := directory.OfPV(pv)
		return dir.Enclosures(dir.Path != "" && directory.MayBeHandWritten(pv))
	case *boundPV:
		// This is directory.MayBeHandWritten, without decoding the template.
		path := pv.path()
		mayBeHandWritten := path != "" && !volume.NamedAfter(pv.pvName(), types.UID(pv.claimUID()))
		return directory.Directory{Path: path}.Enclosures(mayBeHandWritten)
	case *staticNFSPV:
		const isHandWritten = true
		return directory.Directory{Family: directory.StaticNFS, Path: pv.path()}.Enclosures(isHandWritten)
	}
	return nil
}

// PVsInside yields the PersistentVolumes that have one of the keys among their enclosures, sorted by name.
// The keys come from directory.Directory.KeysOfVolume. The PVs are converted one at a time, because all
// volumes of the cluster may be inside one directory.
func (i *Informers) PVsInside(keys []string) iter.Seq[*corev1.PersistentVolume] {
	var names []string
	for _, key := range keys {
		inBucket, err := i.pvs.GetIndexer().IndexKeys(pvsByEnclosure, enclosureBucket(key))
		if err != nil {
			panic(err) // The cache was created without this index.
		}
		names = append(names, inBucket...)
	}
	slices.Sort(names)
	names = slices.Compact(names)

	isWanted := func(key string) bool { return slices.Contains(keys, key) }
	return func(yield func(*corev1.PersistentVolume) bool) {
		for _, name := range names {
			obj := get(i.pvs, name)
			if slices.ContainsFunc(enclosuresOf(obj), isWanted) && !yield(asPV(obj)) {
				return
			}
		}
	}
}
