package directory

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// This file reads the directories of the NFS and SMB drivers, and their setting onDelete.

// The values of onDelete with which DeleteVolume doesn't erase a directory.
const (
	onDeleteArchive = "archive"
	onDeleteRetain  = "retain"
)

// These are the positions in an NFS handle, which has the form server#share#subDir#uuid#onDelete.
const (
	subDirField   = 2
	onDeleteField = 4
)

// handleField returns a field of an NFS or SMB handle, and whether the handle has that field.
func handleField(source *corev1.CSIPersistentVolumeSource, index int) (_ string, found bool) {
	if values(source.VolumeAttributes).get(keyServer) == "" {
		index-- // An SMB handle has the one field source in place of server and share.
	}
	fields := strings.Split(source.VolumeHandle, "#")
	if index >= len(fields) {
		return "", false
	}
	return fields[index], true
}

// handleSays reports whether DeleteVolume, which gets only the handle, sees this value of onDelete.
func handleSays(source *corev1.CSIPersistentVolumeSource, onDelete string) bool {
	field, _ := handleField(source, onDeleteField)
	return strings.EqualFold(field, onDelete)
}

// OnDelete returns the value of onDelete in the parameters or attributes of an NFS or SMB volume if
// that makes the driver keep the files. Otherwise it returns "".
func OnDelete(parameters map[string]string) string {
	value := strings.ToLower(values(parameters).get(keyOnDelete))
	keepsFiles := value == onDeleteArchive || value == onDeleteRetain
	if keepsFiles && namesServer(parameters) {
		return value
	}
	return ""
}

// OnDeleteOfPV is OnDelete for an existing volume. DeleteVolume gets only the volume handle, so an
// attribute counts only if the handle agrees. A handwritten or recreated PersistentVolume can have
// any attribute.
func OnDeleteOfPV(pv *corev1.PersistentVolume) string {
	source := pv.Spec.CSI
	if source == nil {
		return ""
	}
	if onDelete := OnDelete(source.VolumeAttributes); onDelete != "" && handleSays(source, onDelete) {
		return onDelete
	}
	return ""
}

// isForFileServer tells NFS and SMB apart from drivers for which subDir is only the parent of each
// volume's directory. A subDir named after the PVC always counts, because overlooking one would cost
// data.
func isForFileServer(parameters values, subDir string) bool {
	return namesServer(parameters) || strings.Contains(subDir, claimNamePlaceholder)
}

func namesServer(v values) bool { return v.get(keyServer) != "" || v.get(keySource) != "" }

func fileServerOfPV(pv *corev1.PersistentVolume) Directory {
	source := pv.Spec.CSI
	attributes := values(source.VolumeAttributes)
	if !namesServer(attributes) {
		return Directory{}
	}

	subDir := attributes.get(keySubDir)
	if !handleNames(source, subDir) {
		host, share := mountOf(attributes)
		return usedDirectory(FileServer, host, share+"/"+subDir)
	}
	dir := onFileServer(attributes, subDir)
	dir.Confirmed = dir.Known && OnDeleteOfPV(pv) != ""
	dir.ErasesExport = isTop(subDir) && !handleSays(source, onDeleteRetain)
	return dir
}

// handleNames reports whether the handle names subDir. DeleteVolume gets only the handle, so the driver
// deletes the directory only in that case.
func handleNames(source *corev1.CSIPersistentVolumeSource, subDir string) bool {
	if isTop(subDir) {
		field, found := handleField(source, subDirField)
		return found && normalized(field) == ""
	}
	return subDir != "" && strings.Contains(source.VolumeHandle, strings.Trim(subDir, "/"))
}

// isTop reports whether subDir resolves to the top of the mount, as "/" and "." do. An empty one
// doesn't, because the drivers replace it with the volume's name.
func isTop(subDir string) bool {
	endsInName := !strings.HasSuffix(subDir, ".") && !strings.HasSuffix(subDir, "/") // This is the cheap, usual case.
	return !endsInName && normalized(subDir) == ""
}

// onFileServer returns a known directory of NFS or SMB.
func onFileServer(settings values, subDir string) Directory {
	host, share := mountOf(settings)
	dir := knownDirectory(FileServer, host, share+"/"+subDir)
	if isTop(subDir) {
		dir = Directory{Family: FileServer, Host: strings.ToLower(host), Path: cmp.Or(normalized(share), "."), Known: true}
	}

	dir.Archives = dir.Known && strings.EqualFold(settings.get(keyOnDelete), onDeleteArchive)
	dir.Retains = dir.Known && strings.EqualFold(settings.get(keyOnDelete), onDeleteRetain)
	dir.ErasesExport = isTop(subDir) && !dir.Retains
	return dir
}

// mountOf returns what the driver mounts. NFS has a server and a share, and the source of SMB has the
// form //server/share. share isn't normalized.
func mountOf(settings values) (host, share string) {
	source := strings.TrimLeft(strings.ReplaceAll(settings.get(keySource), `\`, "/"), "/")
	host, pathInSource, _ := strings.Cut(source, "/")
	share = settings.get(keyShare)
	if pathInSource != "" {
		share = strings.TrimSuffix(pathInSource+"/"+share, "/")
	}
	return cmp.Or(strings.Trim(settings.get(keyServer), "/"), host), share
}
