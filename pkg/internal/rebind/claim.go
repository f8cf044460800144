package rebind

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// This file has what a claim shows by itself.

const labelVeleroRestore = "velero.io/restore-name"

// These annotations say that a tool or the driver fills the volume of a claim that has no data source.
var (
	// Trident's name a source, so they mean nothing if a chart leaves them empty.
	tridentAnnotations = []string{
		"trident.netapp.io/cloneFromPVC",
		"trident.netapp.io/cloneFromSnapshot",
		"trident.netapp.io/importOriginalName",
	}
	// KubeVirt's count with any value, because that of an upload target is empty.
	kubeVirtAnnotations = []string{
		"cdi.kubevirt.io/storage.import.endpoint",
		"cdi.kubevirt.io/storage.import.source",
		"cdi.kubevirt.io/storage.upload.target",
		"k8s.io/CloneRequest",
	}
)

// ClaimKeys returns the labels and annotations that a cache must keep of a claim that is not Bound.
func ClaimKeys() (labels, annotations []string) {
	annotations = []string{wellknown.AnnRebind, wellknown.AnnSelectedNode}
	return []string{labelVeleroRestore}, slices.Concat(annotations, tridentAnnotations, kubeVirtAnnotations)
}

// IsPending reports whether the claim, which may be nil, waits for any volume, as opposed to one that it names.
func IsPending(claim *corev1.PersistentVolumeClaim) bool {
	return IsWaiting(claim) && !namesVolume(claim)
}

// IsWaiting is IsPending, and also true for a claim that names a volume and is Pending or Lost.
func IsWaiting(claim *corev1.PersistentVolumeClaim) bool {
	return claim != nil && claim.DeletionTimestamp == nil && !IsBound(claim)
}

// IsBound reports whether the claim has its volume for good.
func IsBound(claim *corev1.PersistentVolumeClaim) bool {
	return namesVolume(claim) && claim.Status.Phase == corev1.ClaimBound
}

func namesVolume(claim *corev1.PersistentVolumeClaim) bool { return claim.Spec.VolumeName != "" }

// AwaitsHandover reports whether kube-controller-manager may be about to give the claim an Available volume. It names the
// provisioner when it has found none. With WaitForFirstConsumer that needs a node, for which there may be no room.
func AwaitsHandover(s provisioning.Settings, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	return !provisioning.WaitsForConsumer(class) && !namesVolume(claim) && !s.Ours(claim)
}

// RestoredByVelero reports whether Velero has created the claim. A file restore overwrites whatever its volume holds.
func RestoredByVelero(claim *corev1.PersistentVolumeClaim) bool {
	return metav1.HasLabel(claim.ObjectMeta, labelVeleroRestore)
}

// isFilledElsewhere reports whether the claim gets other content, which would overwrite that of an earlier volume.
func isFilledElsewhere(claim *corev1.PersistentVolumeClaim) bool {
	// A saved claim keeps its data source, and can get no other volume.
	if namesVolume(claim) {
		return false
	}

	has := func(key string) bool { return metav1.HasAnnotation(claim.ObjectMeta, key) }
	hasValue := func(key string) bool { return claim.Annotations[key] != "" }
	return claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil || RestoredByVelero(claim) ||
		slices.ContainsFunc(tridentAnnotations, hasValue) || slices.ContainsFunc(kubeVirtAnnotations, has)
}

// needsOwnVolume reports whether the claim selects its volume by labels, or lives only as long as a pod.
func needsOwnVolume(claim *corev1.PersistentVolumeClaim) bool {
	// A restoring tool may add a selector for the volume that it fills. The user must still learn of the earlier one.
	selects := claim.Spec.Selector != nil && !namesVolume(claim) && !isFilledElsewhere(claim)
	return isEphemeral(claim) || selects
}

func isEphemeral(claim *corev1.PersistentVolumeClaim) bool {
	owner := metav1.GetControllerOfNoCopy(claim)
	return owner != nil && owner.APIVersion == "v1" && owner.Kind == "Pod"
}
