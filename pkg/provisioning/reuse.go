package provisioning

import (
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// ImportingParameter is the parameter with which HPE's driver returns an existing volume. The handle
// doesn't show that, because it is a generated ID.
const ImportingParameter = "importVolumeName"

// ReusingParameter returns the name of a parameter that is known to let a driver return existing
// storage from CreateVolume, or "" if there is none. Deleting such a "new" volume can erase older
// data. parameters are those of a StorageClass or of a request.
func ReusingParameter(parameters map[string]string) string {
	switch {
	case directory.ReusesAccessPoint(parameters):
		return "reuseAccessPoint"
	case importsVolume(parameters):
		return ImportingParameter
	}
	return directory.ReusedBy(parameters)
}

func importsVolume(parameters map[string]string) bool {
	for key, value := range parameters {
		if value != "" && strings.EqualFold(key, ImportingParameter) {
			return true
		}
	}
	return false
}
