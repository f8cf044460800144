package rebind

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// labelVeleroRestore marks a claim that Velero has restored from a backup.
const labelVeleroRestore = "velero.io/restore-name"

// These annotations show that a tool or the driver fills a claim's volume, although the claim has no
// data source. If such a claim got the volume of an earlier claim, the data would be overwritten.
var (
	// Trident's annotations name a source, so they don't count if a chart leaves them empty.
	tridentAnnotations = []string{
		"trident.netapp.io/cloneFromPVC",
		"trident.netapp.io/cloneFromSnapshot",
		"trident.netapp.io/importOriginalName",
	}
	// KubeVirt's annotations count with any value, because the one for an upload target is empty.
	kubeVirtAnnotations = []string{
		"cdi.kubevirt.io/storage.import.endpoint",
		"cdi.kubevirt.io/storage.import.source",
		"cdi.kubevirt.io/storage.upload.target",
		"k8s.io/CloneRequest",
	}
)

// ClaimKeys returns the labels and annotations that a cache must keep on a claim that is not Bound.
func ClaimKeys() (labels, annotations []string) {
	annotations = []string{wellknown.AnnRebind, wellknown.AnnSelectedNode}
	return []string{labelVeleroRestore}, slices.Concat(annotations, tridentAnnotations, kubeVirtAnnotations)
}

// IsPending reports whether the claim, which may be nil, waits for a volume without naming one.
func IsPending(claim *corev1.PersistentVolumeClaim) bool {
	return IsWaiting(claim) && !namesVolume(claim)
}

// IsWaiting is like IsPending, but also true for a Pending or Lost claim that names a volume.
func IsWaiting(claim *corev1.PersistentVolumeClaim) bool {
	return claim != nil && claim.DeletionTimestamp == nil && !IsBound(claim)
}

// IsBound reports whether the claim names a volume and is in the phase Bound.
func IsBound(claim *corev1.PersistentVolumeClaim) bool {
	return namesVolume(claim) && claim.Status.Phase == corev1.ClaimBound
}

func namesVolume(claim *corev1.PersistentVolumeClaim) bool { return claim.Spec.VolumeName != "" }

// AwaitsHandover reports whether kube-controller-manager may be about to give the claim an
// Available volume. If it finds none, it hands the claim over to the sidecar, by writing the name
// of the provisioner into an annotation. Settings.Ours is true from then on.
//
// A claim with WaitForFirstConsumer does not await the handover, which needs a selected node. The
// scheduler may find no node, because the earlier volume may have used up the capacity.
func AwaitsHandover(s provisioning.Settings, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	return !provisioning.WaitsForConsumer(class) && !namesVolume(claim) && !s.Ours(claim)
}

// RestoredByVelero reports whether Velero has created the claim. If Velero then restores files, it
// overwrites whatever the claim's volume holds.
func RestoredByVelero(claim *corev1.PersistentVolumeClaim) bool {
	return metav1.HasLabel(claim.ObjectMeta, labelVeleroRestore)
}

// isFilledElsewhere reports whether the claim's volume is filled from a data source, a backup or an
// import, which would overwrite the data of an earlier volume.
func isFilledElsewhere(claim *corev1.PersistentVolumeClaim) bool {
	// A claim that is recreated from a saved manifest still has its data source. But it also names
	// its volume, so no new volume is created and filled for it.
	if namesVolume(claim) {
		return false
	}

	hasKey := func(key string) bool { return metav1.HasAnnotation(claim.ObjectMeta, key) }
	hasValue := func(key string) bool { return claim.Annotations[key] != "" }
	return claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil || RestoredByVelero(claim) ||
		slices.ContainsFunc(tridentAnnotations, hasValue) || slices.ContainsFunc(kubeVirtAnnotations, hasKey)
}

// needsOwnVolume reports whether the claim selects its volume by labels, or lives only as long as a pod.
func needsOwnVolume(claim *corev1.PersistentVolumeClaim) bool {
	// A restore tool may add a selector for the volume that it fills. That selector doesn't count,
	// because the user must still be warned about the earlier volume.
	selectsByLabels := claim.Spec.Selector != nil && !namesVolume(claim) && !isFilledElsewhere(claim)
	return isEphemeral(claim) || selectsByLabels
}

func isEphemeral(claim *corev1.PersistentVolumeClaim) bool {
	owner := metav1.GetControllerOfNoCopy(claim)
	return owner != nil && owner.APIVersion == "v1" && owner.Kind == "Pod"
}
