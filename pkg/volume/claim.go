package volume

import (
	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/util"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// ClassName returns the name of the claim's StorageClass, empty for none. The beta annotation has precedence over the
// field, even if its value is empty.
func ClassName(claim *corev1.PersistentVolumeClaim) string {
	return storagehelpers.GetPersistentVolumeClaimClass(claim)
}

// SelectedNode returns the node that the scheduler has selected for the claim, empty for none. The alpha annotation is
// only used if the other one does not exist.
func SelectedNode(claim *corev1.PersistentVolumeClaim) string {
	if name, ok := claim.Annotations[wellknown.AnnSelectedNode]; ok {
		return name
	}
	return claim.Annotations[wellknown.AnnAlphaSelectedNode]
}

// Provisioner returns the name of the claim's provisioner, empty if kube-controller-manager has not set it. The beta
// annotation is only used if the other one does not exist.
func Provisioner(claim *corev1.PersistentVolumeClaim) string {
	if name, ok := claim.Annotations[wellknown.AnnStorageProvisioner]; ok {
		return name
	}
	return claim.Annotations[wellknown.AnnBetaStorageProvisioner]
}

// OwnedClaim reports whether the driver provisions the claim. Its provisioner is the driver, or the in-tree plugin that
// the driver replaces (empty for none) if the claim was migrated to the driver.
func OwnedClaim(claim *corev1.PersistentVolumeClaim, driver, inTree string) bool {
	switch provisioner := Provisioner(claim); provisioner {
	case "":
		return false
	case driver:
		return true
	default:
		return provisioner == inTree && claim.Annotations[wellknown.AnnMigratedTo] == driver
	}
}

// IsBlock reports whether the claim requests a block volume.
func IsBlock(claim *corev1.PersistentVolumeClaim) bool {
	return util.CheckPersistentVolumeClaimModeBlock(claim)
}
