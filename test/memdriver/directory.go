package memdriver

import (
	"crypto/sha256"
	"fmt"
	"net/url"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// directoryMark starts the ID of a volume in a named directory: share#<directory>#<name>.
	directoryMark = "share#"
	// accessPointMark starts such an ID with Habits.HandleHidesDirectory. Digests of the directory and of the name follow.
	accessPointMark = "fs-0001::fsap-"
	// digestLength is the number of characters of each digest.
	digestLength = 12
)

// directoryOf returns the directory that the parameters name, or an empty string.
func (h Habits) directoryOf(parameters map[string]string) string {
	return strings.NewReplacer(
		"${pvc.metadata.namespace}", parameters["csi.storage.k8s.io/pvc/namespace"],
		"${pvc.metadata.name}", parameters["csi.storage.k8s.io/pvc/name"],
		"${pv.metadata.name}", parameters["csi.storage.k8s.io/pv/name"],
		"${.PVC.namespace}", parameters["csi.storage.k8s.io/pvc/namespace"],
		"${.PVC.name}", parameters["csi.storage.k8s.io/pvc/name"],
		"${.PV.name}", parameters["csi.storage.k8s.io/pv/name"],
	).Replace(parameters[h.DirectoryParameter])
}

// directoryID returns the ID of the requested volume if the request names its directory.
func (h Habits) directoryID(request *csi.CreateVolumeRequest) (string, bool) {
	directory := h.directoryOf(request.GetParameters())
	switch {
	case directory == "":
		return "", false
	case h.HandleHidesDirectory:
		return accessPointMark + digest(directory) + digest(request.GetName()), true
	}
	return directoryMark + directory + "#" + request.GetName(), true
}

func digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text)))[:digestLength] }

// attributesOf returns the attributes of the requested volume, except its name.
func (h Habits) attributesOf(request *csi.CreateVolumeRequest) map[string]string {
	if !h.DirectoryAttributes {
		return nil
	}
	attributes := map[string]string{}
	for key, value := range request.GetParameters() {
		if !strings.HasPrefix(key, "csi.storage.k8s.io/") {
			attributes[key] = value
		}
	}
	if directory := h.directoryOf(request.GetParameters()); directory != "" {
		attributes[h.DirectoryParameter] = directory
	}
	return attributes
}

// Place returns a file name for where the data of a volume is. Volumes have the same place only with
// Habits.DirectoryParameter.
func Place(id string) string {
	if digests, hidden := strings.CutPrefix(id, accessPointMark); hidden && len(digests) > digestLength {
		return "directory-" + digests[:digestLength]
	}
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

// erase removes the data in the place of the volume, and with it all volumes that are there.
func (s *store) erase(cfg Config, id string) error {
	at, erased := content{cfg.Dir}, s.volumesAt(id)
	if len(erased) == 0 && cfg.Habits.SecondDeleteFails {
		return status.Errorf(codes.Internal, "the directory of volume %q does not exist", id)
	}
	if cfg.Habits.ArchiveOnDelete {
		if err := at.archive(id); err != nil {
			return err
		}
	}
	if len(erased) == 0 {
		return nil
	}
	if err := at.remove(at.volume(id)); err != nil {
		return err
	}
	for _, id := range erased {
		delete(s.volumes, id)
	}
	return nil
}
