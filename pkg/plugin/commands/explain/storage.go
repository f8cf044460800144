package explain

import (
	"context"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/deleted"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// storageObjects are the PersistentVolumes and StorageClasses of all drivers. The command lists
// them itself, because the caches of a sidecar lack some of their fields.
type storageObjects struct {
	// err is why the other fields are empty.
	err error
	// pvs has the PersistentVolumes by name.
	pvs     map[string]*corev1.PersistentVolume
	classes locate.Classes
	// describer gives the answer of the command deleted for a PVC name, based on these objects.
	describer *deleted.Describer
}

// listStorage fills inv.storage, and shares the lists with inv.related. Later calls only return the
// result of the first.
func (inv *invocation) listStorage(ctx context.Context) error {
	if inv.storage.pvs == nil && inv.storage.err == nil {
		inv.storage = inv.readStorage(ctx)
		inv.related.PVs = inv.storage.pvs
		inv.related.Classes = inv.storage.classes
	}
	return inv.storage.err
}

func (inv *invocation) readStorage(ctx context.Context) storageObjects {
	pvs := map[string]*corev1.PersistentVolume{}
	list := inv.api.Caches.CoreV1().PersistentVolumes().List
	err := locate.Each(ctx, locate.Query{Resource: "persistentvolumes"}, list, func(pv *corev1.PersistentVolume) {
		pv.ManagedFields = nil
		pvs[pv.Name] = pv
	})
	if err != nil {
		return storageObjects{err: err}
	}
	classes, err := inv.classes()
	if err != nil {
		return storageObjects{err: err}
	}

	return storageObjects{
		pvs:     pvs,
		classes: classes,
		describer: &deleted.Describer{
			Options:    inv.Options,
			Namespace:  inv.namespace,
			PVs:        slices.Collect(maps.Values(pvs)),
			Namespaces: inv.related.Namespaces,
		},
	}
}

// classOf returns the StorageClass of a PersistentVolume, or nil if there is none.
func (s storageObjects) classOf(pv *corev1.PersistentVolume) *storagev1.StorageClass {
	return s.classes[storagehelpers.GetPersistentVolumeClass(pv)]
}
