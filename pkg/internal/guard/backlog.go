package guard

import (
	"fmt"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// MaxPolled is how many waiting volumes may each cost kube-controller-manager a request every 15 seconds. Its default
// rate limit allows 300 in that time, and it needs the rest to bind the claims of all drivers.
const MaxPolled = 150

// IsPolled reports whether kube-controller-manager makes these requests for a volume that waits for its delete delay.
// server is the version of Kubernetes, nil if it is unknown. nameInUse reports that a claim has the name in claimRef.
func IsPolled(server *version.Version, nameInUse bool) bool {
	return nameInUse || server == nil || server.LessThan(version.MajorMinor(1, 36))
}

// PolledAdvice is the way out if more than MaxPolled volumes are polled.
const PolledAdvice = "raise --kube-api-qps of kube-controller-manager, which keeps all data. Or delete PersistentVolumes that nobody needs, " +
	"or annotate the StorageClass with a shorter " + wellknown.AnnDeleteDelay + ": both permanently erase the data of waiting volumes"

// TooManyPolled describes that so many volumes are polled, and the way out.
func TooManyPolled(volumes int) string {
	return fmt.Sprintf("%d volumes wait for their delete delay and each costs kube-controller-manager a request every 15 seconds, "+
		"which can slow down the binding of all PVCs in the cluster; %s", volumes, PolledAdvice)
}
