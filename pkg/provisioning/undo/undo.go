// Package undo has the logic for undoing the deletion of a PVC that the sidecar's events and the
// kubectl plugin share. Package remedy has the commands that both of them print.
//
//   - undo.go builds the PVC that fits a released volume.
//   - finalizers.go finds the finalizers that prevent recreating a PersistentVolume.
//   - node.go finds out whether a volume is local to a node that is gone.
package undo

import (
	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// RestoreWarning accompanies all advice that gives an old volume to a new PVC.
const RestoreWarning = "Don't restore a backup into the new PVC: " +
	"a file restore would overwrite the rescued data, and a data source is ignored."

// ClaimFor returns a PVC with the given name that fits pv and asks to be bound to it. The PVC is in
// the namespace of the volume's claimRef, which must not be nil.
func ClaimFor(pv *corev1.PersistentVolume, name string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		APIVersion: "v1",
		Kind:       wellknown.KindClaim,
		Namespace:  pv.Spec.ClaimRef.Namespace,
		Name:       name,
		Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName:                pv.Name,
			StorageClassName:          new(storagehelpers.GetPersistentVolumeClass(pv)),
			AccessModes:               pv.Spec.AccessModes,
			VolumeMode:                pv.Spec.VolumeMode,
			VolumeAttributesClassName: pv.Spec.VolumeAttributesClassName,
			Resources:                 corev1.VolumeResourceRequirements{Requests: pv.Spec.Capacity},
		},
	}
}
