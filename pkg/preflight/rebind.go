package preflight

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

func notRebound(class *storagev1.StorageClass) loss {
	return loss{partial, "recreated PVCs of StorageClass " + class.Name + " stay Pending"}
}

// rebindNeeds returns the role for namespaces if one of the driver's classes compares their age with that of volumes.
func rebindNeeds(classes []storagev1.StorageClass) []need {
	i := slices.IndexFunc(classes, func(class storagev1.StorageClass) bool { return rebind.ChecksNamespace(&class) })
	if i < 0 {
		return nil
	}
	return []need{{file: "rbac-rebind.yaml", kind: clusterRole, without: notRebound(&classes[i])}}
}

// withRebinding returns the need for the base role, in which patch has no substitute if one of the driver's classes rebinds.
func withRebinding(base need, classes []storagev1.StorageClass) need {
	if i := slices.IndexFunc(classes, func(class storagev1.StorageClass) bool { return rebind.Enabled(&class) }); i >= 0 {
		base.lesser["patch persistentvolumes"], base.onlyPatch = notRebound(&classes[i]), true
	}
	return base
}

// checkRebind warns of classes whose annotation rebind does not do what their user expects.
func (r *Report) checkRebind(s Settings, f Facts) {
	for _, class := range classesOf(s.Driver, f.Classes) {
		if !rebind.Enabled(&class) {
			continue
		}
		if locate.IsDefault(&class) {
			r.Add(Warning, classKind, "the default StorageClass %s has the annotation %s, so deleting a PVC does not reset it, "+
				"even for operators that rebuild a replica that way: use a separate class", class.Name, wellknown.AnnRebind)
		}
		retains := ptr.Deref(class.ReclaimPolicy, "") == corev1.PersistentVolumeReclaimRetain
		if !retains && !locate.Delays(&class, s.deleteDelay) {
			r.Add(Warning, classKind, "StorageClass %s has the annotation %s, but its volumes are deleted with their PVCs: "+
				"add the annotation %s", class.Name, wellknown.AnnRebind, wellknown.AnnDeleteDelay)
		}
		if s.leadership(f).RunsOriginal(s.deployed) {
			r.Add(Warning, classKind, "external-provisioner is running, and ignores the annotation %s of StorageClass %s",
				wellknown.AnnRebind, class.Name)
		}
	}
}
