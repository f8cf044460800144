package provisioning

import "github.com/csi-sidecars/external-provisioner/pkg/volume/directory"

// ReusingParameter returns the name of a parameter that is known to let a driver return existing
// storage from CreateVolume, or "" if there is none. Deleting such a "new" volume can erase older
// data. parameters are those of a StorageClass or of a request.
func ReusingParameter(parameters map[string]string) string {
	if directory.ReusesAccessPoint(parameters) {
		return "reuseAccessPoint"
	}
	return directory.ReusedBy(parameters)
}
