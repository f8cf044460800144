package cluster

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// trimmer has the informer transforms that shrink objects before they are cached. An object that a
// controller may have to work on keeps its API type. All other objects get a compact form, because a
// cluster may have tens of thousands of them:
//
//	PersistentVolumeClaim  shortClaim                       read with asClaim
//	PersistentVolume       boundPV, foreignPV, staticNFSPV  read with asPV
//	VolumeAttachment       shortAttachment                  read with asAttachment
//
// A streaming list passes the result of a transform through that transform a second time. The result
// may be a cache entry that readers already use (see Cache.reuse), so the second pass must not write.
type trimmer struct {
	// These four fields come from the InformersConfig fields of the same names.
	driver      string
	inTree      string
	lastApplied bool
	handle      func(*corev1.PersistentVolume) string

	sharedStrings *interner[string, string]
	sharedShapes  *interner[claimShapeKey, *claimShape]
	sharedMaps    *interner[string, map[string]string]
}

func newTrimmer(driver, inTree string) *trimmer {
	return &trimmer{
		driver: driver,
		inTree: inTree,
		handle: func(pv *corev1.PersistentVolume) string {
			if csi := pv.Spec.CSI; csi != nil && csi.Driver == driver {
				return csi.VolumeHandle
			}
			return ""
		},
		sharedStrings: newInterner[string, string](func(s string) int { return len(s) }),
		sharedShapes:  newInterner[claimShapeKey, *claimShape](claimShapeKey.size),
		sharedMaps:    newInterner[string, map[string]string](func(s string) int { return len(s) }),
	}
}

// shared returns a string equal to s that all objects share.
func (t *trimmer) shared(s string) string {
	return t.sharedStrings.get(s, func() string { return strings.Clone(s) })
}

// isOwnName reports whether name is that of the driver, or of the in-tree plugin that it replaces.
func (t *trimmer) isOwnName(name string) bool {
	return name != "" && (name == t.driver || name == t.inTree)
}

// dropLastApplied removes kubectl's last-applied-configuration annotation. It doesn't write to a map
// that lacks the annotation, because readers may already be using that map.
func dropLastApplied(annotations map[string]string) {
	if _, found := annotations[wellknown.AnnLastApplied]; found { //nolint:staticcheck // Deleting a missing key is a write.
		delete(annotations, wellknown.AnnLastApplied)
	}
}

// sharedSuffix returns a string equal to s. If whole ends with s, the result shares its memory. Most
// volume names end with the UID of their claim.
func sharedSuffix(s, whole string) string {
	if strings.HasSuffix(whole, s) {
		return whole[len(whole)-len(s):]
	}
	return s
}

// sharedMap returns a map equal to m that all objects share, or nil if m is empty.
func (t *trimmer) sharedMap(m map[string]string) map[string]string {
	if len(m) == 0 {
		return nil
	}

	// id lists the sorted keys and values, each followed by a zero byte.
	id := make([]byte, 0, 512)
	for _, key := range slices.Sorted(maps.Keys(m)) {
		id = append(append(id, key...), 0)
		id = append(append(id, m[key]...), 0)
	}
	// The entries are copied to a new map, because maps.Clone would keep the space of deleted entries.
	return t.sharedMaps.get(string(id), func() map[string]string { return maps.Collect(maps.All(m)) })
}

func trimClass(obj any) (any, error) {
	if class, ok := obj.(*storagev1.StorageClass); ok {
		class.ManagedFields = nil
		delete(class.Annotations, wellknown.AnnLastApplied)
	}
	return obj, nil
}
