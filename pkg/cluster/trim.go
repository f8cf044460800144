package cluster

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// trimmer has the transform functions of the caches. Claims that wait for this driver keep nearly all fields. All
// others are reduced to a shortClaim, because a cluster may have tens of thousands of them.
type trimmer struct {
	driver, inTree string
	lastApplied    bool                                  // see InformersConfig.LastApplied
	handle         func(*corev1.PersistentVolume) string // see InformersConfig.Handle

	strings *interner[string, string]
	shapes  *interner[claimShapeKey, *claimShape]
	maps    *interner[string, map[string]string]
}

func newTrimmer(driver, inTree string) *trimmer {
	return &trimmer{
		driver: driver, inTree: inTree,
		handle: func(pv *corev1.PersistentVolume) string {
			if csi := pv.Spec.CSI; csi != nil && csi.Driver == driver {
				return csi.VolumeHandle
			}
			return ""
		},
		strings: newInterner[string, string](func(s string) int { return len(s) }),
		shapes:  newInterner[claimShapeKey, *claimShape](claimShapeKey.size),
		maps:    newInterner[string, map[string]string](func(s string) int { return len(s) }),
	}
}

// shared returns a string equal to s that all objects share.
func (t *trimmer) shared(s string) string {
	return t.strings.get(s, func() string { return strings.Clone(s) })
}

// ours reports whether name is that of the driver, or of the in-tree plugin that it replaces.
func (t *trimmer) ours(name string) bool { return name != "" && (name == t.driver || name == t.inTree) }

func (t *trimmer) trimMeta(meta *metav1.ObjectMeta) {
	meta.ManagedFields = nil
	meta.Namespace = t.shared(meta.Namespace)
}

// sharedMap returns the entries of m with these keys, in a map that all objects with equal entries share; nil for none.
func (t *trimmer) sharedMap(m map[string]string, keys ...string) map[string]string {
	id := make([]byte, 0, 512)
	for _, key := range keys {
		if value, ok := m[key]; ok {
			id = append(append(id, key...), 0)
			id = append(append(id, value...), 0)
		}
	}
	if len(id) == 0 {
		return nil
	}
	return t.maps.get(string(id), func() map[string]string {
		kept := map[string]string{}
		for _, key := range keys {
			if value, ok := m[key]; ok {
				kept[key] = value
			}
		}
		return kept
	})
}

func trimClass(obj any) (any, error) {
	if class, ok := obj.(*storagev1.StorageClass); ok {
		class.ManagedFields = nil
		delete(class.Annotations, wellknown.AnnLastApplied)
	}
	return obj, nil
}
