package explain

import (
	"context"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/deleted"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
)

// storageObjects are the PersistentVolumes and StorageClasses of all drivers. The command lists
// them itself, because the caches of a sidecar lack some of their fields.
type storageObjects struct {
	// pvs has the PersistentVolumes by name.
	pvs     map[string]*corev1.PersistentVolume
	classes locate.Classes
	// describer gives the answer of the command deleted for a PVC name, based on these objects.
	describer *deleted.Describer
}

// listStorage fills inv.storage, and shares the lists with inv.related. After it has succeeded
// once, it does nothing.
func (inv *invocation) listStorage(ctx context.Context) error {
	if inv.storage.pvs != nil {
		return nil
	}

	pvs := map[string]*corev1.PersistentVolume{}
	list := inv.api.Caches.CoreV1().PersistentVolumes().List
	err := locate.Each(ctx, locate.Query{Resource: "persistentvolumes"}, list, func(pv *corev1.PersistentVolume) {
		pv.ManagedFields = nil
		pvs[pv.Name] = pv
	})
	if err != nil {
		return err
	}
	classes, err := locate.ReadClasses(ctx, inv.api.Caches)
	if err != nil {
		return err
	}

	inv.storage = storageObjects{
		pvs:     pvs,
		classes: classes,
		describer: &deleted.Describer{
			Options:    inv.Options,
			Namespace:  inv.namespace,
			PVs:        slices.Collect(maps.Values(pvs)),
			Namespaces: inv.related.Namespaces,
		},
	}
	inv.related.PVs = pvs
	inv.related.Classes = classes
	return nil
}

// classOf returns the StorageClass of a PersistentVolume, or nil if there is none.
func (s storageObjects) classOf(pv *corev1.PersistentVolume) *storagev1.StorageClass {
	return s.classes[storagehelpers.GetPersistentVolumeClass(pv)]
}
