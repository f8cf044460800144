package retention

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// onDeleteOf is directory.OnDelete for an existing volume.
func onDeleteOf(pv *corev1.PersistentVolume) string {
	source := pv.Spec.CSI
	if source == nil {
		return ""
	}

	// DeleteVolume gets only the handle. A driver puts the setting there, but a handwritten one may lack it.
	onDelete := directory.OnDelete(source.VolumeAttributes)
	isFromDriver := source.VolumeAttributes[wellknown.AttributeIdentity] != ""
	if isFromDriver || strings.HasSuffix(source.VolumeHandle, "#"+onDelete) {
		return onDelete
	}
	return ""
}

// keepsFiles is the clause for a result of directory.OnDelete that isn't empty.
func keepsFiles(onDelete string) string {
	return "the driver keeps the files (onDelete: " + onDelete + ")"
}

// withKeptFiles corrects the text if deleting the volume removes only its PersistentVolume. The
// Outcome stays, because such a deletion can't be undone from the cluster either.
func (f Fate) withKeptFiles(onDelete string) Fate {
	if onDelete == "" || f.Outcome == Retained {
		return f
	}
	f.onDelete = onDelete
	f.Text = strings.ReplaceAll(f.Text, deletedImmediately, "removed from Kubernetes immediately")
	f.Text += "; once the PersistentVolume is gone, " + keepsFiles(onDelete)
	return f
}
