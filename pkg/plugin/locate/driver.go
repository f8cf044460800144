package locate

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	csitranslation "k8s.io/csi-translation-lib"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file names the CSI driver of a PersistentVolume, a claim or a provisioner. An in-tree volume
// plugin that was migrated to CSI counts as the driver that replaces it.

// NoDriver stands for the driver of an object that is missing or that names no driver, such as a
// claim without a StorageClass.
const NoDriver = "<none>"

// VolumeDriver returns the CSI driver of a PersistentVolume, or NoDriver.
func VolumeDriver(pv *corev1.PersistentVolume) string {
	if pv.Spec.CSI != nil {
		return pv.Spec.CSI.Driver
	}

	// The name is empty if the provisioner is not a migrated in-tree plugin.
	migrated, _ := csitranslation.New().GetCSINameFromInTreeName(shield.Provisioner(pv))
	return cmp.Or(migrated, NoDriver)
}

// DriverOf returns the driver of a claim, or NoDriver.
func (c Classes) DriverOf(claim *corev1.PersistentVolumeClaim) string {
	provisioner := volume.Provisioner(claim)
	// Until a node is selected, the claim may not name its provisioner yet, but its class does.
	if class := c[volume.ClassName(claim)]; provisioner == "" && class != nil {
		provisioner = class.Provisioner
	}
	return DriverOfProvisioner(provisioner)
}

// DriverOfProvisioner returns the driver that replaces an in-tree plugin, or else the provisioner
// itself. It returns NoDriver for an empty name.
func DriverOfProvisioner(provisioner string) string {
	if name, err := csitranslation.New().GetCSINameFromInTreeName(provisioner); err == nil {
		return name
	}
	return cmp.Or(provisioner, NoDriver)
}

// IsCSI reports whether a provisioner may be a CSI driver. Unless the provisioner is registered as
// one, its name must have no "/", and NoteVolume must not have seen a volume of another kind from
// it. A misspelt name passes, so that its claims are reported.
func (inv *Inventory) IsCSI(provisioner string) bool {
	if inv.Registered.Has(provisioner) {
		return true
	}
	return !strings.Contains(provisioner, "/") && !inv.nonCSIProvisioners.Has(provisioner)
}

// NoteVolume lets IsCSI learn from a PersistentVolume that its provisioner is not a CSI driver.
func (inv *Inventory) NoteVolume(pv *corev1.PersistentVolume) {
	if VolumeDriver(pv) != NoDriver {
		return
	}

	if inv.nonCSIProvisioners == nil {
		inv.nonCSIProvisioners = sets.New[string]()
	}
	inv.nonCSIProvisioners.Insert(shield.Provisioner(pv))
}
