package lookup

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// DeletionDelay is Settings.DeletionDelay with the cached class, for a caller that has not seen the release before.
func (r *Reader) DeletionDelay(pv *corev1.PersistentVolume) provisioning.DeletionDelay {
	return r.Settings.DeletionDelay(pv, r.Cache.Class(storagehelpers.GetPersistentVolumeClass(pv)), time.Now())
}
