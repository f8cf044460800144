package remedy

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// EraseShielded hands a released volume to external-provisioner, which erases it. pv must have the shield
// and a claimRef. A late paste fails once the volume has been reserved or bound. If csi-provisioner is
// back, that puts the shield back for the rest of the delete delay.
func EraseShielded(pv *corev1.PersistentVolume) hint.Line {
	patch := removeShieldIf(pv, test(claimRefPath+"/uid", pv.Spec.ClaimRef.UID))
	if shield.HasProof(pv) { // The call that follows may fail halfway.
		patch = append(patch, operation{Op: "remove", Path: annotationPath(wellknown.AnnIntact)})
	}
	return jsonPatch(pv.Name, patch)
}

// RemoveStaleShield removes a shield that the volume no longer needs. A late paste fails once the volume
// depends on the shield again, because it has been released or has got the reclaim policy Delete back.
func RemoveStaleShield(pv *corev1.PersistentVolume) hint.Line {
	condition := test(phasePath, corev1.VolumeAvailable)
	if policy := pv.Spec.PersistentVolumeReclaimPolicy; policy != corev1.PersistentVolumeReclaimDelete {
		condition = test(policyPath, policy)
	} else if pv.Status.Phase == corev1.VolumeBound {
		condition = test(phasePath, corev1.VolumeBound)
	}
	return jsonPatch(pv.Name, removeShieldIf(pv, condition))
}

func removeShieldIf(pv *corev1.PersistentVolume, condition operation) []operation {
	key, shielded := shield.Stored(pv)
	path := annotationPath(key)
	restore := operation{Op: "remove", Path: path}
	if provisioner, found := shield.LookupProvisioner(pv); found {
		restore = set(path, provisioner)
	}
	return []operation{test(path, shielded), condition, restore}
}
