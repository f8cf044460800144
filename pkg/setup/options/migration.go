package options

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	csitranslation "k8s.io/csi-translation-lib"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// migrated reports whether CSI migration redirects an in-tree plugin to the named driver.
func migrated(driverName string) bool { return inTreeName(driverName) != "" }

// inTreeName returns the name of the in-tree plugin that the driver replaces, or "" if there is none.
func inTreeName(driverName string) string {
	lib := csitranslation.New()
	if !lib.IsMigratedCSIDriverByName(driverName) {
		return ""
	}
	name, err := lib.GetInTreeNameFromCSIName(driverName)
	if err != nil {
		return ""
	}
	return name
}

// translator implements provisioning.Translator with the library csi-translation-lib.
type translator struct {
	lib    csitranslation.CSITranslator
	logger klog.Logger
}

// NewTranslator returns the translator between in-tree plugins and their CSI drivers.
func NewTranslator(logger klog.Logger) provisioning.Translator {
	return translator{lib: csitranslation.New(), logger: logger}
}

func (t translator) TranslateClass(inTree string, class *storagev1.StorageClass) (*storagev1.StorageClass, error) {
	return t.lib.TranslateInTreeStorageClassToCSI(t.logger, inTree, class.DeepCopy())
}

func (t translator) TranslateToInTree(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	return t.lib.TranslateCSIPVToInTree(pv.DeepCopy())
}

func (t translator) TranslateToCSI(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	return t.lib.TranslateInTreePVToCSI(t.logger, pv.DeepCopy())
}

func (t translator) IsMigratable(pv *corev1.PersistentVolume) bool { return t.lib.IsPVMigratable(pv) }
