package retention

// The NFS and SMB drivers have a setting, onDelete, with which DeleteVolume keeps or archives the
// files. This file adjusts the predictions for such volumes.

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// onDeleteOf returns the onDelete setting of an existing volume if that setting makes the driver
// keep the files. Otherwise it returns "".
func onDeleteOf(pv *corev1.PersistentVolume) string {
	source := pv.Spec.CSI
	if source == nil {
		return ""
	}
	onDelete := directory.OnDelete(source.VolumeAttributes)

	// DeleteVolume gets only the volume handle, so the setting works only if the handle has it too.
	// The driver puts it there, but the handle of a handwritten PersistentVolume may lack it.
	isHandleFromDriver := source.VolumeAttributes[wellknown.AttributeIdentity] != ""
	if isHandleFromDriver || strings.HasSuffix(source.VolumeHandle, "#"+onDelete) {
		return onDelete
	}
	return ""
}

// keptFilesClause says that the driver keeps the files. onDelete must not be empty.
func keptFilesClause(onDelete string) string {
	return "the driver keeps the files (onDelete: " + onDelete + ")"
}

// withKeptFiles corrects the text for a driver that keeps the files, so that deleting the volume
// removes only its PersistentVolume. It changes nothing if onDelete is empty.
//
// The Outcome stays the same, because such a deletion can't be undone from the cluster either.
func (f Fate) withKeptFiles(onDelete string) Fate {
	if onDelete == "" || f.Outcome == Retained {
		return f
	}
	f.onDelete = onDelete
	f.Text = strings.ReplaceAll(f.Text, deletedImmediately, "removed from Kubernetes immediately")
	f.Text += "; once the PersistentVolume is gone, " + keptFilesClause(onDelete)
	return f
}
