// Package undo has the commands and the claim with which an administrator undoes the deletion of a claim. Events and
// the diagnostic commands both give them.
package undo

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// RestoreWarning goes with all advice that gives an old volume to a new claim.
const RestoreWarning = "Don't restore a backup into the new PVC: a file restore would overwrite the rescued data, and a data source is ignored."

// Undelete returns our command that does what Reserve or Bind does. It never has --trust-namespace: the command asks for
// that itself, and says who could get the data.
func Undelete(program, pvName string) string { return program + " undelete pv/" + pvName }

// Retain returns the command that sets the reclaim policy Retain on a PersistentVolume.
func Retain(kubectl, pvName string) string {
	return kubectl + " patch pv " + pvName + ` -p '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}'`
}

// Reserve returns the command that ends the deletion of a volume, and keeps it for the next claim of its old name.
func Reserve(kubectl, pvName string) string {
	return patchClaimRef(kubectl, pvName, `"uid":null`)
}

// Bind returns the command that binds a released PersistentVolume to a claim that asks for it by name. It sets the
// UID: Kubernetes takes a claim from saved YAML for one that was bound before, and leaves it Lost without that.
func Bind(kubectl, pvName string, claim *corev1.PersistentVolumeClaim) string {
	return patchClaimRef(kubectl, pvName, fmt.Sprintf(`"namespace":%q,"name":%q,"uid":%q`, claim.Namespace, claim.Name, claim.UID))
}

// patchClaimRef also removes bound-by-controller. With that annotation, Kubernetes clears claimRef if the claim gets
// another volume, and then any claim can take the data.
func patchClaimRef(kubectl, pvName, fields string) string {
	return fmt.Sprintf(`%s patch pv %s --type=merge -p '{"metadata":{"annotations":{%q:null}},"spec":{"claimRef":{%s,"resourceVersion":null}}}'`,
		kubectl, pvName, storagehelpers.AnnBoundByController, fields)
}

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
