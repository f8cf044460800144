package remedy

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// EraseShielded hands a released volume to external-provisioner, which erases it. pv must have the shield
// and a claimRef. A late paste fails once the volume has been reserved or bound. If csi-provisioner is
// back, that puts the shield back for the rest of the delete delay.
func EraseShielded(pv *corev1.PersistentVolume) hint.Line {
	return removeShieldIf(pv, test(claimRefPath+"/uid", pv.Spec.ClaimRef.UID))
}

// RemoveStaleShield removes a shield that the volume no longer needs. A late paste fails once the volume
// depends on the shield again, because it has been released or has got the reclaim policy Delete back.
func RemoveStaleShield(pv *corev1.PersistentVolume) hint.Line {
	if policy := pv.Spec.PersistentVolumeReclaimPolicy; policy != corev1.PersistentVolumeReclaimDelete {
		return removeShieldIf(pv, test(policyPath, policy))
	}
	if pv.Status.Phase == corev1.VolumeBound {
		return removeShieldIf(pv, test(phasePath, corev1.VolumeBound))
	}
	return removeShieldIf(pv, test(phasePath, corev1.VolumeAvailable))
}

func removeShieldIf(pv *corev1.PersistentVolume, condition operation) hint.Line {
	key, shielded := shield.Stored(pv)
	path := annotationPath(key)
	restore := operation{Op: "remove", Path: path}
	if provisioner, found := shield.LookupProvisioner(pv); found {
		restore = set(path, provisioner)
	}
	return jsonPatch(pv.Name, []operation{test(path, shielded), condition, restore})
}
