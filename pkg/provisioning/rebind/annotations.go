package rebind

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// These are the values of the annotation wellknown.AnnRebind, which controls rebinding: giving a
// recreated claim the volume of the earlier claim with the same name. They are case-insensitive.
const (
	// SameNamespace means that a class rebinds only volumes that are not older than the claim's
	// namespace. A recreated namespace may belong to another tenant.
	SameNamespace = "true"
	// Always means that a class rebinds volumes even if the namespace was recreated.
	Always = "always"
	// Never means that a class does not rebind, which is the default. On a claim or a
	// PersistentVolume, it opts that object out.
	Never = "false"
)

// Enabled reports whether the class, which may be nil, asks for rebinding. A misspelled value
// counts as enabled, so that claims wait, and their volumes are kept, until it is corrected.
func Enabled(class *storagev1.StorageClass) bool {
	if class == nil {
		return false
	}
	_, annotated := class.Annotations[wellknown.AnnRebind]
	return annotated && !optsOut(class.Annotations)
}

// ChecksNamespace reports whether the class refuses volumes that are older than the claim's namespace.
func ChecksNamespace(class *storagev1.StorageClass) bool {
	return class != nil && hasRebindValue(class.Annotations, SameNamespace)
}

// CheckClass returns an error if the annotation of the class has an unknown value.
func CheckClass(class *storagev1.StorageClass) error {
	return checkValue("StorageClass "+class.Name, class.Annotations)
}

func checkValue(owner string, annotations map[string]string) error {
	value, annotated := annotations[wellknown.AnnRebind]
	if !annotated || hasRebindValue(annotations, SameNamespace) || hasRebindValue(annotations, Always) ||
		hasRebindValue(annotations, Never) {
		return nil
	}
	return errUnknownValue(owner, value)
}

func hasRebindValue(annotations map[string]string, value string) bool {
	return strings.EqualFold(annotations[wellknown.AnnRebind], value)
}

func optsOut(annotations map[string]string) bool { return hasRebindValue(annotations, Never) }

// Excluded reports whether pv has opted out of rebinding. A user can annotate pv directly, and the
// sidecar copies a claim's opt-out to it. A copy no longer counts once it is stale.
func Excluded(pv *corev1.PersistentVolume) bool {
	return optsOut(pv.Annotations) && !hasStaleOptOut(pv)
}

// hasStaleOptOut reports whether a claim's opt-out was copied to pv, and the UID in claimRef has
// changed since, as it does when an administrator restores the volume.
func hasStaleOptOut(pv *corev1.PersistentVolume) bool {
	uid, copied := pv.Annotations[wellknown.AnnRebindCopiedFor]
	return copied && pv.Spec.ClaimRef != nil && uid != string(pv.Spec.ClaimRef.UID)
}

// Offers reports whether the class, which may be nil, offers pv to the next claim of the same name.
func Offers(class *storagev1.StorageClass, pv *corev1.PersistentVolume) bool {
	return Enabled(class) && !Excluded(pv) && !DeletionBegun(pv)
}

// DeletionBegun reports whether pv has the annotation which says that DeleteVolume may have been
// called; see MarkPatch. The annotation holds the UID from claimRef. If the UIDs differ, it doesn't
// count, because an administrator has given the volume to another claim since.
func DeletionBegun(pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	return ref != nil && ref.UID != "" && pv.Annotations[wellknown.AnnDeletionBegun] == string(ref.UID)
}
