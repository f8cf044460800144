package check

// This file covers StorageClasses with the annotation for rebinding, with which a recreated PVC
// gets the volume of its deleted predecessor: the permissions that they need, and their pitfalls.

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// rebindingFails returns the consequence of lacking a permission that the class needs to rebind.
func rebindingFails(class *storagev1.StorageClass) consequence {
	return consequence{impactPartial, "recreated PVCs of StorageClass " + class.Name + " stay Pending"}
}

// rebindRoles returns the role for reading namespaces if one of the classes rebinds only volumes
// that are not older than the PVC's namespace. Otherwise it returns nil.
func rebindRoles(classes []storagev1.StorageClass) []requiredRole {
	for _, class := range classes {
		if rebind.ChecksNamespace(&class) {
			return []requiredRole{{
				file:     "rbac-rebind.yaml",
				kind:     kindClusterRole,
				ifDenied: rebindingFails(&class),
			}}
		}
	}
	return nil
}

// adjustForRebinding returns the base role, made stricter if one of the classes rebinds: the
// sidecar must then be allowed to patch PersistentVolumes, and update is no substitute.
func adjustForRebinding(base requiredRole, classes []storagev1.StorageClass) requiredRole {
	for _, class := range classes {
		if rebind.Enabled(&class) {
			base.requiresPatch = true
			base.ifDeniedByPermission["patch persistentvolumes"] = rebindingFails(&class)
			break
		}
	}
	return base
}

// checkRebind warns of classes in which rebinding does not do what the user expects.
func (r *Report) checkRebind(settings Settings, facts ClusterFacts) {
	for _, class := range classesOf(settings.Driver, facts.Classes) {
		if !rebind.Enabled(&class) {
			continue
		}

		if locate.IsDefault(&class) {
			r.Add(Warning, checkTypeClasses,
				"the default StorageClass %s has the annotation %s, so deleting a PVC does not reset it, "+
					"even for operators that rebuild a replica that way: use a separate class",
				class.Name, wellknown.AnnRebind)
		}

		// Only a volume that outlives its PVC can be rebound.
		retainsVolumes := ptr.Deref(class.ReclaimPolicy, "") == corev1.PersistentVolumeReclaimRetain
		if !retainsVolumes && !locate.Delays(&class, settings.deleteDelay) {
			r.Add(Warning, checkTypeClasses,
				"StorageClass %s has the annotation %s, but its volumes are deleted with their PVCs: "+
					"add the annotation %s",
				class.Name, wellknown.AnnRebind, wellknown.AnnDeleteDelay)
		}

		if settings.leadership(facts).RunsOriginal(settings.deployed) {
			r.Add(Warning, checkTypeClasses,
				"external-provisioner is running, and ignores the annotation %s of StorageClass %s",
				wellknown.AnnRebind, class.Name)
		}
	}
}
