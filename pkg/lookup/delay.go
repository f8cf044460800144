package lookup

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// DeletionDelay returns how long the volume of a released pv is kept before it is deleted, using
// the cached StorageClass. If pv does not record when it was released, the delay counts from now,
// so this method is for a caller that has not seen the release before.
func (r *Reader) DeletionDelay(pv *corev1.PersistentVolume) provisioning.DeletionDelay {
	return r.Settings.DeletionDelay(pv, r.Cache.Class(storagehelpers.GetPersistentVolumeClass(pv)), time.Now())
}
