package directory

import "path"

// Family is a kind of driver that can give several volumes one directory.
type Family uint8

// The families. The zero value is that of all other drivers.
const (
	// FileServer is NFS and SMB. DeleteVolume erases the directory.
	FileServer Family = iota + 1
	// Azure is Azure Files and Azure Blob. DeleteVolume erases the share or the container, also a fixed one.
	Azure
	// AccessPoint is EFS. DeleteVolume removes the access point, and erases the directory only by an option of the
	// driver, which the sidecar cannot see.
	AccessPoint
)

// Directory is where a volume has its data. The zero value is none.
type Directory struct {
	Family Family
	// Host is the server, the storage account or the file system. It is empty if the driver chooses it.
	Host string
	// Path has no slash at either end.
	Path string
	// Known reports that the driver creates and deletes exactly this directory. A volume that only uses it, as a static
	// one does, has a Path too.
	Known bool
	// Archives reports that DeleteVolume renames the directory instead of erasing it.
	Archives bool
}

// Same reports whether two volumes have one directory, and one of them creates and deletes it. A volume without a host
// matches each host.
func (d Directory) Same(other Directory) bool {
	sameHost := d.Host == other.Host || d.Host == "" || other.Host == ""
	return sameHost && d.samePath(other)
}

// MayErase reports whether DeleteVolume for a volume in d may erase the other directory. Beside the same directory,
// that is the same path of a file server under another name, which may be a second name of the same server.
func (d Directory) MayErase(other Directory) bool {
	onFileServer := d.Family == FileServer && d.samePath(other)
	return d.Known && (onFileServer || d.Same(other))
}

// Erases is MayErase for the cases that leave no doubt.
func (d Directory) Erases(other Directory) bool {
	return d.Known && d.Family != AccessPoint && d.Same(other)
}

func (d Directory) samePath(other Directory) bool {
	return d.Family == other.Family && d.Path == other.Path && (d.Known || other.Known)
}

// String returns host and path, for messages.
func (d Directory) String() string { return path.Join(d.Host, d.Path) }
