package provisioning

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
)

var (
	// ErrVolumeInUse means that CreateVolume returned a volume that belongs to another
	// PersistentVolume, or is about to be deleted with it. That can happen if two claims have the
	// same volume name. The volume is not deleted, and gets no second PersistentVolume.
	ErrVolumeInUse = errors.New("the driver returned a volume that is in use")
	// ErrExtraVolume means that another process has already created a volume for the claim, so the
	// volume that this process created must be deleted.
	ErrExtraVolume = errors.New("the PVC has another volume")
)

// Translator translates in-tree volume objects to CSI and back. It must be safe for concurrent use.
type Translator interface {
	TranslateClass(inTree string, class *storagev1.StorageClass) (*storagev1.StorageClass, error)
	TranslateToInTree(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error)
	TranslateToCSI(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error)
	IsMigratable(pv *corev1.PersistentVolume) bool
}

// TranslateClass returns the CSI form of a class that names the in-tree plugin. It returns the
// class unchanged if it names another provisioner, or if translator is nil.
func (s Settings) TranslateClass(
	class *storagev1.StorageClass, translator Translator,
) (*storagev1.StorageClass, error) {
	if translator == nil || class.Provisioner != s.InTree {
		return class, nil
	}
	return translator.TranslateClass(class.Provisioner, class)
}

// HandleOf returns a function that finds the volume handle of a PersistentVolume, and is safe for
// concurrent use. It also handles in-tree volumes if translator is not nil. The handle is empty for
// the volumes of other drivers, and if the translation fails.
func HandleOf(driver string, translator Translator) func(pv *corev1.PersistentVolume) string {
	return func(pv *corev1.PersistentVolume) string {
		if pv.Spec.CSI == nil && translator != nil && translator.IsMigratable(pv) {
			asCSI, err := translator.TranslateToCSI(pv)
			if err != nil {
				return ""
			}
			pv = asCSI
		}
		if pv.Spec.CSI == nil || pv.Spec.CSI.Driver != driver {
			return ""
		}
		return pv.Spec.CSI.VolumeHandle
	}
}

// CSIHandle returns the volume handle in the CSI source, or "" for an in-tree PersistentVolume.
func CSIHandle(pv *corev1.PersistentVolume) string {
	if pv.Spec.CSI == nil {
		return ""
	}
	return pv.Spec.CSI.VolumeHandle
}

// IsVolumeOf reports whether pv has the volume that this driver created for the claim. The handle
// is not compared if it is empty, or if pv is an in-tree PersistentVolume. translator may be nil.
func (s Settings) IsVolumeOf(pv *corev1.PersistentVolume, claim types.UID, handle string, translator Translator) bool {
	if pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim {
		return false
	}
	if pv.Spec.CSI == nil {
		return translator != nil && translator.IsMigratable(pv)
	}
	return pv.Spec.CSI.Driver == s.Driver && (handle == "" || pv.Spec.CSI.VolumeHandle == handle)
}

// InUseBy returns ErrVolumeInUse with the name of the PersistentVolume that has the volume.
func InUseBy(pvName, handle string) error {
	return fmt.Errorf("%w: %q is the volume of PersistentVolume %s", ErrVolumeInUse, handle, pvName)
}
