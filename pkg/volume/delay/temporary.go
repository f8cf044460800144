package delay

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// Owners parses the StorageClass annotation wellknown.AnnTemporaryOwners. If the controller of a PVC
// has one of these kinds when its volume is created, that volume is marked as temporary.
func Owners(value string) (kinds []string) {
	for kind := range strings.SplitSeq(value, ",") {
		if trimmed := strings.TrimSpace(kind); trimmed != "" {
			kinds = append(kinds, trimmed)
		}
	}
	return kinds
}

// IsTemporary reports whether pv still refers to the temporary PVC that it was created for. Such a
// volume has no delete delay, whatever its class, its annotation or --delete-delay says.
func IsTemporary(pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	return ref != nil && ref.UID != "" && pv.Annotations[wellknown.AnnTemporary] == string(ref.UID)
}

// ForNewVolume returns the annotations that a PVC's new PersistentVolume gets from its class, if any.
func ForNewVolume(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) map[string]string {
	var pvMeta metav1.ObjectMeta
	// A temporary volume gets the delay annotation too, because a tool may move it to a permanent PVC.
	if value, annotated := OfClass(class); annotated {
		metav1.SetMetaDataAnnotation(&pvMeta, wellknown.AnnDeleteDelay, InHours(value))
	}
	owner := metav1.GetControllerOfNoCopy(claim)
	if owner != nil && slices.Contains(Owners(class.Annotations[wellknown.AnnTemporaryOwners]), owner.Kind) {
		metav1.SetMetaDataAnnotation(&pvMeta, wellknown.AnnTemporary, string(claim.UID))
	}
	return pvMeta.Annotations
}
