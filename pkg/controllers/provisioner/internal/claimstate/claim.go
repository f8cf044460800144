package claimstate

import (
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// NameOf returns the namespace and name of the claim.
func NameOf(claim *corev1.PersistentVolumeClaim) types.NamespacedName {
	return types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
}

// RequestedVolume returns the volume, still without a handle, that the plan asks the driver for.
func RequestedVolume(plan *provisioning.Plan) provisioning.BackingVolume {
	return provisioning.BackingVolume{
		Name:      plan.VolumeName(),
		Claim:     NameOf(plan.Claim),
		Directory: directory.OfRequest(plan.Request.GetParameters()),
	}
}

// SameRequest reports whether two versions of a claim request the same volume. It compares their
// specs and Kubernetes annotations, and ignores labels and other annotations.
func SameRequest(a, b *corev1.PersistentVolumeClaim) bool {
	if a == b {
		return true
	}
	return equality.Semantic.DeepEqual(a.Spec, b.Spec) && maps.Equal(kubernetesAnnotations(a), kubernetesAnnotations(b))
}

// kubernetesAnnotations returns the annotations under *.kubernetes.io/, except those of kubectl.
// They include the selected node, the provisioner and the settings of this sidecar.
func kubernetesAnnotations(claim *corev1.PersistentVolumeClaim) map[string]string {
	kept := map[string]string{}
	for key, value := range claim.Annotations {
		if strings.Contains(key, ".kubernetes.io/") && !strings.HasPrefix(key, "kubectl.kubernetes.io/") {
			kept[key] = value
		}
	}
	return kept
}

// SameClassVersion reports whether a and b are the same version of the same StorageClass.
func SameClassVersion(a, b *storagev1.StorageClass) bool {
	return a.UID == b.UID && a.ResourceVersion == b.ResourceVersion
}

// IsBoundOrDeleted reports whether the claim, which is nil if it is gone, has no use for a new
// volume. That is true for every healthy, bound claim. If such a claim still has an unfinished
// CreateVolume operation, the operation is called orphaned.
func IsBoundOrDeleted(claim *corev1.PersistentVolumeClaim) bool {
	return provisioning.IsOrphaned(claim)
}
