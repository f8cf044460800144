package volume

import (
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/kubernetes-csi/csi-lib-utils/accessmodes"
	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// ClassName returns the name of the claim's StorageClass, or "" if it has none. The beta annotation
// takes precedence over spec.storageClassName, even if its value is empty.
func ClassName(claim *corev1.PersistentVolumeClaim) string {
	return storagehelpers.GetPersistentVolumeClaimClass(claim)
}

// SelectedNode returns the node that the scheduler has selected for the claim, or "" if there is
// none. It falls back to the alpha annotation if the current one is absent.
func SelectedNode(claim *corev1.PersistentVolumeClaim) string {
	if name, ok := claim.Annotations[wellknown.AnnSelectedNode]; ok {
		return name
	}
	return claim.Annotations[wellknown.AnnAlphaSelectedNode]
}

// Provisioner returns the name of the claim's provisioner, or "" if kube-controller-manager has not
// set it. It falls back to the beta annotation if the current one is absent.
func Provisioner(claim *corev1.PersistentVolumeClaim) string {
	if name, ok := claim.Annotations[wellknown.AnnStorageProvisioner]; ok {
		return name
	}
	return claim.Annotations[wellknown.AnnBetaStorageProvisioner]
}

// OwnedClaim reports whether the driver provisions the claim. That is the case if the claim's
// provisioner is the driver, or if it is inTree and the claim was migrated to the driver. inTree is
// the in-tree plugin that the driver replaces, or "" if there is none.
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
	return claim.Spec.VolumeMode != nil && *claim.Spec.VolumeMode == corev1.PersistentVolumeBlock
}

// Capabilities returns one volume capability for each access mode of the claim, in the same order.
// fsType may be empty. singleNodeMultiWriter says whether the driver has the controller capability
// SINGLE_NODE_MULTI_WRITER. Errors are classified as outcome.Failed.
func Capabilities(
	claim *corev1.PersistentVolumeClaim, fsType string, mountOptions []string, singleNodeMultiWriter bool,
) ([]*csi.VolumeCapability, error) {
	capabilities := make([]*csi.VolumeCapability, 0, len(claim.Spec.AccessModes))
	for _, accessMode := range claim.Spec.AccessModes {
		mode, err := accessmodes.ToCSIAccessMode([]corev1.PersistentVolumeAccessMode{accessMode}, singleNodeMultiWriter)
		if err != nil {
			return nil, outcome.With(outcome.Failed, fmt.Errorf("unsupported access mode %q: %w", accessMode, err))
		}

		capability := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}}
		if IsBlock(claim) {
			capability.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
		} else {
			capability.AccessType = &csi.VolumeCapability_Mount{
				Mount: &csi.VolumeCapability_MountVolume{FsType: fsType, MountFlags: slices.Clone(mountOptions)},
			}
		}
		capabilities = append(capabilities, capability)
	}
	return capabilities, nil
}
