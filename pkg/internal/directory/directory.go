package directory

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

const keySubDir = "subDir"

// pathKeys are the parameters and volume attributes that the NFS and SMB drivers join to a path, in this order. The
// drivers accept them in any case.
var pathKeys = [...]string{"server", "share", "source", keySubDir}

// Directory is where a volume has its data. The zero value means that nothing is known about that.
type Directory struct {
	// Path begins with the server.
	Path string
	// Known reports that the driver creates and deletes exactly this directory. A static PersistentVolume that has its
	// whole path in the attribute "share" has a Path, too, but its driver only mounts it.
	Known bool
}

// Same reports whether it is certain that two volumes have one directory.
func (d Directory) Same(other Directory) bool {
	return d.Path == other.Path && (d.Known || other.Known)
}

// Differs reports whether it is certain that two volumes have different directories.
func (d Directory) Differs(other Directory) bool {
	return d.Path != other.Path && d.Known && other.Known
}

// OfPV returns the directory that the driver has written into the attributes of a PersistentVolume. They cannot change.
func OfPV(pv *corev1.PersistentVolume) Directory {
	if pv.Spec.CSI == nil {
		return Directory{}
	}
	joined, subDir := join(pv.Spec.CSI.VolumeAttributes)
	// DeleteVolume gets only the handle, so the driver can delete the directory only if the handle names it.
	return Directory{Path: joined, Known: subDir != "" && strings.Contains(pv.Spec.CSI.VolumeHandle, subDir)}
}

// OfRequest returns the directory that the parameters of a CreateVolume request ask for.
func OfRequest(parameters map[string]string) Directory {
	joined, subDir := join(parameters)
	if !strings.Contains(joined, "{") {
		return Directory{Path: joined, Known: subDir != ""}
	}
	for name, key := range map[string]string{
		"${pvc.metadata.name}":      wellknown.ParamClaimName,
		"${pvc.metadata.namespace}": wellknown.ParamClaimNamespace,
		"${pv.metadata.name}":       wellknown.ParamPVName,
	} {
		if value, carried := parameters[key]; carried {
			joined = strings.ReplaceAll(joined, name, value)
		}
	}
	// A driver may fill in the remaining placeholders from another source.
	return Directory{Path: joined, Known: subDir != "" && !placeholder.MatchString(joined)}
}

// IsPathKey reports whether OfPV reads the volume attribute with this key.
func IsPathKey(key string) bool {
	return slices.ContainsFunc(pathKeys[:], func(pathKey string) bool { return strings.EqualFold(key, pathKey) })
}

// join returns the path in parameters or attributes, and its last part. Both are empty if there is none.
func join(values map[string]string) (joined, subDir string) {
	var parts [len(pathKeys)]string
	for key, value := range values {
		for i, pathKey := range pathKeys {
			// If a key has two spellings, the choice must not depend on the order of the map.
			if len(key) == len(pathKey) && strings.EqualFold(key, pathKey) {
				parts[i] = max(parts[i], value)
			}
		}
	}
	return strings.Trim(path.Join(parts[:]...), "/"), strings.Trim(parts[len(parts)-1], "/")
}
