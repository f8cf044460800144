package directory

import "path"

// Family is a kind of CSI driver that can give several volumes the same directory, so that
// DeleteVolume for one of them may erase the data of the others.
type Family uint8

// The families. The zero value is that of all other drivers.
const (
	// FileServer is NFS and SMB. DeleteVolume erases the directory.
	FileServer Family = iota + 1
	// Azure is Azure Files and Azure Blob. DeleteVolume erases the share or container, even a fixed one.
	Azure
	// AccessPoint is EFS. DeleteVolume removes the access point. Whether it also erases the directory
	// depends on an option of the driver, which the sidecar can't see.
	AccessPoint
	// Filer is SeaweedFS. DeleteVolume erases the path that is the handle.
	Filer
	// NamedVolume is CubeFS. DeleteVolume erases the volume that the PersistentVolume's attributes name.
	NamedVolume
	// StaticNFS is a hand-written PersistentVolume with an nfs source. It belongs to no driver, but
	// administrators use one to mount the directory of a FileServer volume.
	StaticNFS
	// Other is a hand-written PersistentVolume of any other driver that names a path, but no host.
	Other
)

// Directory is where a volume has its data. The zero value means that it has no directory.
type Directory struct {
	Family Family
	// Host is the server, the storage account or the file system. It is empty if the driver chooses it.
	Host string
	// Secret is the deletion Secret of a PV that names no Host. DeleteVolume may take the host from it.
	Secret string
	// Path has no slash at either end. It is "." for the root of a file server.
	Path string

	// Known reports that the driver creates and deletes exactly this directory. It is false for a
	// volume that only uses the Path, such as a static one.
	Known bool
	// ErasesExport reports that the directory is the top of what the driver mounts, and that
	// DeleteVolume would empty it.
	ErasesExport bool
	// Archives reports that DeleteVolume renames the directory instead of erasing it.
	Archives bool
	// Retains reports that DeleteVolume leaves the directory alone.
	Retains bool
	// Confirmed reports that the volume handle agrees with Archives or Retains. Those two come from
	// a volume attribute, but DeleteVolume gets only the handle.
	Confirmed bool
	// SeeksStaticNFS reports that a StaticNFS volume with the same path counts as having the
	// directory. Package deleteguard decides when that is the case.
	SeeksStaticNFS bool
}

// Keeps ranks how much of the directory DeleteVolume leaves: nothing, an archive, or the directory
// itself. A setting that the handle doesn't confirm ranks below each confirmed one, because the NFS
// and SMB drivers ignore it. It still ranks above 0, because another driver may have the setting
// elsewhere in its handles.
func (d Directory) Keeps() int {
	switch {
	case d.IsLeftAlone():
		return 4
	case d.Archives && d.Confirmed:
		return 3
	case d.Retains:
		return 2
	case d.Archives:
		return 1
	}
	return 0
}

// IsLeftAlone reports whether it is certain that DeleteVolume doesn't touch the directory.
func (d Directory) IsLeftAlone() bool { return d.Retains && d.Confirmed }

// Same reports whether two volumes have the same directory, and one of them creates and deletes it. An
// empty Host or Secret matches any other.
func (d Directory) Same(other Directory) bool {
	return matches(d.Host, other.Host) && matches(d.Secret, other.Secret) && d.samePath(other)
}

func matches(a, b string) bool { return a == b || a == "" || b == "" }

// MayErase reports whether DeleteVolume for a volume in d may erase the other directory. That includes
// the same path on another file server or under another Secret, which may lead to the same host.
func (d Directory) MayErase(other Directory) bool {
	if other.Family == StaticNFS && d.SeeksStaticNFS {
		other.Family = FileServer
	}
	hostIsAddress := d.Family == FileServer || d.Family == NamedVolume
	mayBeSameHost := hostIsAddress || matches(d.Host, other.Host)
	return d.Known && mayBeSameHost && d.samePath(other)
}

// Erases reports whether DeleteVolume for a volume in d acts on the other directory, even if it only
// archives or retains it. Unlike MayErase, it leaves out the doubtful cases.
func (d Directory) Erases(other Directory) bool {
	return d.Known && d.Family != AccessPoint && d.Same(other)
}

func (d Directory) samePath(other Directory) bool {
	return d.Family == other.Family && d.Path == other.Path && (d.Known || other.Known)
}

// String returns host and path, for messages.
func (d Directory) String() string { return path.Join(d.Host, d.Path) }
