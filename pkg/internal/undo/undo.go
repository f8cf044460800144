// Package undo has what events and the plugin share about undoing the deletion of a PVC: the PVC
// that fits a volume, and what stands in the way. Package remedy has the commands.
package undo

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// RestoreWarning goes with all advice that gives an old volume to a new claim.
const RestoreWarning = "Don't restore a backup into the new PVC: a file restore would overwrite the rescued data, and a data source is ignored."

// ClaimFor returns a claim of that name which fits pv and asks for it. It is in the namespace of claimRef, which must be set.
func ClaimFor(pv *corev1.PersistentVolume, name string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: wellknown.KindClaim},
		ObjectMeta: metav1.ObjectMeta{Namespace: pv.Spec.ClaimRef.Namespace, Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName: pv.Name, StorageClassName: new(storagehelpers.GetPersistentVolumeClass(pv)),
			AccessModes: pv.Spec.AccessModes, VolumeMode: pv.Spec.VolumeMode, VolumeAttributesClassName: pv.Spec.VolumeAttributesClassName,
			Resources: corev1.VolumeResourceRequirements{Requests: pv.Spec.Capacity},
		},
	}
}
