package memdriver

import (
	"net/url"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
)

// directoryMark starts the ID of a volume in a named directory: share#<directory>#<name>.
const directoryMark = "share#"

// directoryID returns the ID of the requested volume if the request names its directory.
func (h Habits) directoryID(request *csi.CreateVolumeRequest) (string, bool) {
	parameters := request.GetParameters()
	template := parameters[h.DirectoryParameter]
	if template == "" {
		return "", false
	}
	directory := strings.NewReplacer(
		"${pvc.metadata.namespace}", parameters["csi.storage.k8s.io/pvc/namespace"],
		"${pvc.metadata.name}", parameters["csi.storage.k8s.io/pvc/name"],
		"${pv.metadata.name}", parameters["csi.storage.k8s.io/pv/name"],
	).Replace(template)
	return directoryMark + directory + "#" + request.GetName(), true
}

// Place returns a file name for where the data of a volume is. Volumes have the same place only with
// Habits.DirectoryParameter.
func Place(id string) string {
	if !strings.HasPrefix(id, directoryMark) {
		return id
	}
	return url.PathEscape(id[:strings.LastIndex(id, "#")])
}

// volumesAt returns the IDs of the volumes in the place of this one, which need not exist.
func (s *store) volumesAt(id string) []string {
	var ids []string
	place := Place(id)
	for other := range s.volumes {
		if Place(other) == place {
			ids = append(ids, other)
		}
	}
	return ids
}
