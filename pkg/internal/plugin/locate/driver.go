package locate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	csitranslation "k8s.io/csi-translation-lib"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// NoDriver stands for the driver of an object that is missing or names none, such as a claim without a StorageClass.
const NoDriver = "<none>"

// VolumeDriver returns the CSI driver of a PersistentVolume, or NoDriver.
func VolumeDriver(pv *corev1.PersistentVolume) string {
	if pv.Spec.CSI != nil {
		return pv.Spec.CSI.Driver
	}
	migrated, _ := csitranslation.New().GetCSINameFromInTreeName(pv.Annotations[wellknown.AnnProvisionedBy]) // empty for none
	return cmp.Or(migrated, NoDriver)
}

// NoteVolume learns from a PersistentVolume whether its provisioner is a CSI driver.
func (inv *Inventory) NoteVolume(pv *corev1.PersistentVolume) {
	if VolumeDriver(pv) != NoDriver {
		return
	}
	if inv.notCSI == nil {
		inv.notCSI = sets.New[string]()
	}
	inv.notCSI.Insert(pv.Annotations[wellknown.AnnProvisionedBy])
}

// IsCSI reports whether a provisioner may be a CSI driver. The name of a driver has no "/", and its volumes are CSI
// volumes. A misspelt name passes, so that its claims are reported.
func (inv *Inventory) IsCSI(provisioner string) bool {
	return inv.Registered.Has(provisioner) || (!strings.Contains(provisioner, "/") && !inv.notCSI.Has(provisioner))
}

// Classes are the StorageClasses by name.
type Classes map[string]*storagev1.StorageClass

// ReadClasses lists the StorageClasses.
func ReadClasses(ctx context.Context, client kubernetes.Interface) (Classes, error) {
	all := Classes{}
	return all, Each(ctx, Query{Resource: "storageclasses"}, client.StorageV1().StorageClasses().List,
		func(class *storagev1.StorageClass) { all[class.Name] = class })
}

// IsDefault reports whether the class is marked as the default one.
func IsDefault(class *storagev1.StorageClass) bool {
	return class.Annotations["storageclass.kubernetes.io/is-default-class"] == "true" ||
		class.Annotations["storageclass.beta.kubernetes.io/is-default-class"] == "true"
}

// Default returns the name of the class that a new claim without one gets, or "". Of several, Kubernetes takes the newest.
func (c Classes) Default() (name string) {
	for _, candidate := range slices.Sorted(maps.Keys(c)) {
		if IsDefault(c[candidate]) && (name == "" || c[name].CreationTimestamp.Before(&c[candidate].CreationTimestamp)) {
			name = candidate
		}
	}
	return name
}

// DriverOf returns the driver of a claim, or NoDriver. Until a node is selected, only its class may name one.
func (c Classes) DriverOf(claim *corev1.PersistentVolumeClaim) string {
	provisioner := volume.Provisioner(claim)
	if class := c[volume.ClassName(claim)]; class != nil {
		provisioner = cmp.Or(provisioner, class.Provisioner)
	}
	return DriverOfProvisioner(provisioner)
}

// DriverOfProvisioner returns the driver that replaces an in-tree plugin, else the provisioner itself, or NoDriver.
func DriverOfProvisioner(provisioner string) string {
	if name, err := csitranslation.New().GetCSINameFromInTreeName(provisioner); err == nil {
		return name
	}
	return cmp.Or(provisioner, NoDriver)
}

// IgnoredDelays returns a warning for each class of the driver that has a delete delay. It is for a driver that
// external-provisioner serves.
func IgnoredDelays(driver string, classes []*storagev1.StorageClass) (warnings []string) {
	for _, class := range classes {
		if DriverOfProvisioner(class.Provisioner) == driver && Delays(class, 0) {
			warnings = append(warnings, fmt.Sprintf("the delete delay of StorageClass %s has no effect: external-provisioner "+
				"serves the driver, and deletes a released volume immediately", class.Name))
		}
	}
	return slices.Sorted(slices.Values(warnings))
}

// Delays reports whether csi-provisioner would keep the released volumes of a class for some time. flag is --delete-delay.
func Delays(class *storagev1.StorageClass, flag time.Duration) bool {
	released := &corev1.PersistentVolume{Status: corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased}}
	released.Spec.ClaimRef = &corev1.ObjectReference{UID: "any"}
	released.Spec.PersistentVolumeReclaimPolicy = ptr.Deref(class.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete)
	return provisioning.Settings{DeleteDelay: flag}.DeletionDelay(released, class, time.Time{}).Holds(time.Time{})
}
