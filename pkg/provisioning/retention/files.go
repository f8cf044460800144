package retention

// The NFS and SMB drivers have a setting, onDelete, with which DeleteVolume keeps or archives the
// files. This file adjusts the predictions for such volumes.

import "strings"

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
