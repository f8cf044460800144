package provisioning

import "github.com/csi-sidecars/external-provisioner/pkg/internal/directory"

// ReusingParameter returns the parameter of a StorageClass or a request with which a driver is known to return data
// that exists already, so that deleting the new volume can erase it. It is empty if there is none.
func ReusingParameter(parameters map[string]string) string {
	if directory.ReusesAccessPoint(parameters) {
		return "reuseAccessPoint"
	}
	return directory.ReusedBy(parameters)
}
