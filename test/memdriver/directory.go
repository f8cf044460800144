package memdriver

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/url"
	"path"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The ID of a volume in a named directory tells where its data is, because DeleteVolume gets nothing else.
const (
	// directoryMark starts share#<directory>#<name>. archiveMark follows if the volume has Habits.ArchiveParameter.
	directoryMark, archiveMark = "share#", "#archive"
	// exportMark starts the ID with Habits.NestedDirectories.
	exportMark = "filer#export#"
	// accountMark starts the ID with Habits.HandleNamesAccount.
	accountMark = "group#"
	// accessPointMark follows the file system with Habits.HandleHidesDirectory, and precedes the digests of the directory
	// and of the name.
	accessPointMark = "::fsap-"
	// digestLength is the number of characters of each digest.
	digestLength = 12
)

// The parameters that --extra-create-metadata adds.
const (
	reservedPrefix = "csi.storage.k8s.io/"
	claimNamespace = reservedPrefix + "pvc/namespace"
	claimName      = reservedPrefix + "pvc/name"
	pvName         = reservedPrefix + "pv/name"
)

// filledIn returns a parameter of the request with its placeholders filled in, or an empty string.
func filledIn(request *csi.CreateVolumeRequest, key string) string {
	parameters := request.GetParameters()
	return strings.NewReplacer(
		"${pvc.metadata.namespace}", parameters[claimNamespace], "${.PVC.namespace}", parameters[claimNamespace],
		"${pvc.metadata.name}", parameters[claimName], "${.PVC.name}", parameters[claimName],
		"${pv.metadata.name}", parameters[pvName], "${.PV.name}", parameters[pvName],
	).Replace(parameters[key])
}

// directoryID returns the ID of the requested volume if the request names its directory.
func (h Habits) directoryID(request *csi.CreateVolumeRequest) (string, bool) {
	name, parameters := request.GetName(), request.GetParameters()
	directory := filledIn(request, h.DirectoryParameter)
	switch {
	case directory == "":
		return "", false
	case h.NestedDirectories:
		return exportMark + strings.Trim(directory, "/") + "#" + name + "#", true
	case h.HandleIsDirectory:
		return directory, true
	case h.HandleNamesAccount:
		account := cmp.Or(parameters["storageAccount"], "chosen")
		return accountMark + strings.Join([]string{account, directory, "", name, parameters[claimNamespace]}, "#"), true
	case h.HandleHidesDirectory:
		if parameters["ensureUniqueDirectory"] != "false" {
			directory += "-" + name
		}
		fileSystem := cmp.Or(parameters["fileSystemId"], "fs-0001")
		return fileSystem + accessPointMark + digest(path.Join(fileSystem, parameters["basePath"], directory)) + digest(name), true
	case parameters[h.ArchiveParameter] == "archive":
		return directoryMark + directory + "#" + name + archiveMark, true
	}
	return directoryMark + directory + "#" + name, true
}

func digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text)))[:digestLength] }

// attributesOf returns the attributes of the requested volume, except its name.
func (h Habits) attributesOf(request *csi.CreateVolumeRequest) map[string]string {
	if !h.DirectoryAttributes {
		return h.CommonAttributes
	}
	attributes := map[string]string{}
	maps.Copy(attributes, h.CommonAttributes)
	for key, value := range request.GetParameters() {
		switch {
		case key == h.DirectoryParameter, key == h.ParentParameter:
			attributes[key] = filledIn(request, key)
		case !strings.HasPrefix(key, reservedPrefix):
			attributes[key] = value
		}
	}
	return attributes
}

// Place returns a relative path for where the data of a volume is. Volumes have the same place only with
// Habits.DirectoryParameter.
func Place(id string) string {
	if _, digests, hidden := strings.Cut(id, accessPointMark); hidden && len(digests) > digestLength {
		return "directory-" + digests[:digestLength]
	}
	switch fields := strings.Split(id, "#"); {
	case strings.HasPrefix(id, exportMark):
		return path.Join("export", path.Clean("/"+fields[2]))
	case strings.HasPrefix(id, directoryMark):
		id = strings.Join(fields[:2], "#")
	case strings.HasPrefix(id, accountMark) && len(fields) > 3:
		id = strings.Join(fields[:3], "#")
	}
	return url.PathEscape(id)
}

// volumesAt returns the IDs of the volumes in or below the place of this one, which need not exist.
func (s *store) volumesAt(id string) []string {
	var ids []string
	place := Place(id)
	for other := range s.volumes {
		if strings.HasPrefix(Place(other)+"/", place+"/") {
			ids = append(ids, other)
		}
	}
	return ids
}

// erase removes the data in the place of the volume, and with it all volumes that are there.
func (s *store) erase(cfg Config, id string) error {
	if cfg.Habits.DeleteKeepsDirectory {
		delete(s.volumes, id)
		return nil
	}
	at, erased := content{cfg.Dir}, s.volumesAt(id)
	if len(erased) == 0 && cfg.Habits.SecondDeleteFails {
		return status.Errorf(codes.Internal, "the directory of volume %q does not exist", id)
	}
	if cfg.Habits.ArchiveOnDelete || strings.HasSuffix(id, archiveMark) {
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
