package deleteguard

import (
	"fmt"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// MaxPolled is how many released PersistentVolumes (PVs) kube-controller-manager may poll during their
// delete delay before the sidecar warns. Each polled PV costs a request every 15 seconds. The default
// rate limit allows 300 requests in that time, and the rest is needed to bind the PVCs of all drivers.
const MaxPolled = 150

// IsPolled reports whether kube-controller-manager polls a waiting volume. server is the version of
// Kubernetes, or nil if that is unknown. nameInUse reports that a PVC has the name in claimRef.
func IsPolled(server *version.Version, nameInUse bool) bool {
	// Since Kubernetes 1.36, a released volume is polled only while a PVC with that name exists.
	return nameInUse || server == nil || server.LessThan(version.MajorMinor(1, 36))
}

// PolledAdvice tells an administrator what to do if more than MaxPolled volumes are polled.
const PolledAdvice = "raise --kube-api-qps of kube-controller-manager, which keeps all data. Or delete PersistentVolumes that nobody needs, " +
	"or annotate the StorageClass with a shorter " + wellknown.AnnDeleteDelay + ": both permanently erase the data of waiting volumes"

// TooManyPolled returns the warning for that number of polled volumes, including the advice.
func TooManyPolled(volumes int) string {
	return fmt.Sprintf("%d volumes wait for their delete delay and each costs kube-controller-manager a request every 15 seconds, "+
		"which can slow down the binding of all PVCs in the cluster; %s", volumes, PolledAdvice)
}
