package lookup

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// DeletionDelay returns how long the volume of a released pv is kept before it is deleted, using
// the cached StorageClass. If pv does not record when it was released, the delay counts from now. A
// caller that has seen the release earlier should use Settings.DeletionDelay instead.
func (r *Reader) DeletionDelay(pv *corev1.PersistentVolume) provisioning.DeletionDelay {
	return r.Settings.DeletionDelay(pv, r.Cache.Class(storagehelpers.GetPersistentVolumeClass(pv)), time.Now())
}
