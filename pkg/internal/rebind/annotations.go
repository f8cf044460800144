package rebind

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// The values of wellknown.AnnRebind. They count in any letter case.
const (
	// SameNamespace rebinds only volumes that are not older than their namespace.
	SameNamespace = "true"
	// Always trusts the name of the namespace.
	Always = "always"
	// Never is the default of a class. On a claim or a PersistentVolume it excludes that object.
	Never = "false"
)

// Enabled reports whether the class, which may be nil, asks for rebinding. A misspelled value does: its claims wait,
// and their volumes are kept, until it is corrected.
func Enabled(class *storagev1.StorageClass) bool {
	if class == nil {
		return false
	}
	_, annotated := class.Annotations[wellknown.AnnRebind]
	return annotated && !optsOut(class.Annotations)
}

// ChecksNamespace reports whether the claims of the class get only volumes that are not older than their namespace.
func ChecksNamespace(class *storagev1.StorageClass) bool {
	return class != nil && says(class.Annotations, SameNamespace)
}

// CheckClass returns an error if the annotation of the class has an unknown value.
func CheckClass(class *storagev1.StorageClass) error {
	return checkValue("StorageClass "+class.Name, class.Annotations)
}

func checkValue(owner string, annotations map[string]string) error {
	value, annotated := annotations[wellknown.AnnRebind]
	if !annotated || says(annotations, SameNamespace) || says(annotations, Always) || says(annotations, Never) {
		return nil
	}
	return errUnknownValue(owner, value)
}

func says(annotations map[string]string, value string) bool {
	return strings.EqualFold(annotations[wellknown.AnnRebind], value)
}

func optsOut(annotations map[string]string) bool { return says(annotations, Never) }

// Excluded reports whether pv has opted out of rebinding, by a user's annotation or by a copy that still counts.
func Excluded(pv *corev1.PersistentVolume) bool {
	return optsOut(pv.Annotations) && !hasStaleOptOut(pv)
}

// hasStaleOptOut reports whether a claim's opt-out was copied to pv, and an administrator has restored the volume since.
func hasStaleOptOut(pv *corev1.PersistentVolume) bool {
	uid, copied := pv.Annotations[wellknown.AnnRebindCopiedFor]
	return copied && pv.Spec.ClaimRef != nil && uid != string(pv.Spec.ClaimRef.UID)
}

// Offers reports whether the class, which may be nil, offers the volume of pv to the next claim of its name.
func Offers(class *storagev1.StorageClass, pv *corev1.PersistentVolume) bool {
	return Enabled(class) && !Excluded(pv) && !DeletionBegun(pv)
}

// DeletionBegun reports whether DeleteVolume may have been called for the volume of pv. The mark of an earlier release
// says nothing: an administrator has given the volume to another claim since.
func DeletionBegun(pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	return ref != nil && ref.UID != "" && pv.Annotations[wellknown.AnnDeletionBegun] == string(ref.UID)
}
