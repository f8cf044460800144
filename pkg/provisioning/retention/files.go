package retention

// This file adjusts the predictions for volumes whose files outlive their PersistentVolume. The NFS and
// SMB drivers keep or archive the files with their setting onDelete, and csi-provisioner doesn't call
// DeleteVolume if that would erase the files of others.

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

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

// SparedClause says that csi-provisioner won't call DeleteVolume. It is no promise, because the cause
// is usually another PersistentVolume, which may be gone by then. pv is nil unless the volume is released.
func (s Serving) SparedClause(pv *corev1.PersistentVolume, cause error) string {
	if s.HasRival && (pv == nil || !shield.Has(pv)) {
		return "another sidecar may serve the driver and erase its files, although csi-provisioner would keep them, because " +
			cause.Error()
	}
	return "as things stand, csi-provisioner will keep its files, because " + cause.Error()
}

// Spared returns the fate of a volume that csi-provisioner keeps for this cause, which may be nil. The
// Outcome stays the same here too.
func (f Fate) Spared(cause error) Fate {
	if cause != nil && f.Outcome != Retained && !f.serving.IsOriginal() {
		f.isSpared = true
		f.Text += "; however, " + f.serving.SparedClause(nil, cause)
	}
	return f
}
