package rebind

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"
)

// Misfit returns why pv does not satisfy the claim's size, access modes, volume mode or
// VolumeAttributesClass, or "" if it does. kube-controller-manager would not bind such a pair.
func Misfit(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) string {
	requested := claim.Spec.Resources.Requests.Storage()
	capacity := pv.Spec.Capacity.Storage()
	wantedClass := ptr.Deref(claim.Spec.VolumeAttributesClassName, "")
	attributesClass := ptr.Deref(pv.Spec.VolumeAttributesClassName, "")

	switch {
	case capacity.Cmp(*requested) < 0:
		return fmt.Sprintf("it has %s, and the PVC requests %s", capacity, requested)
	case !storagehelpers.CheckAccessModes(claim, pv):
		return fmt.Sprintf("it has the access modes %v, and the PVC requests %v",
			pv.Spec.AccessModes, claim.Spec.AccessModes)
	case storagehelpers.CheckVolumeModeMismatches(&claim.Spec, &pv.Spec):
		return fmt.Sprintf("it has the volume mode %s, and the PVC requests %s",
			ptr.Deref(pv.Spec.VolumeMode, corev1.PersistentVolumeFilesystem),
			ptr.Deref(claim.Spec.VolumeMode, corev1.PersistentVolumeFilesystem))
	case attributesClass != wantedClass:
		return fmt.Sprintf("it has the VolumeAttributesClass %q, and the PVC requests %q", attributesClass, wantedClass)
	}
	return ""
}
