package retention

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// StandInWarning is what all commands say about a PersistentVolume that IsStandIn. It has no final period.
const StandInWarning = "It only stands for a volume of the host cluster, as in vcluster, k3k or Liqo, so nothing here protects the data. " +
	"Copy the files before any pod that uses them stops, or have Retain set on the real PersistentVolume in the host. " +
	"Running undelete in the host does not work yet"

// IsStandIn reports whether the PersistentVolume of a virtual cluster only stands for a volume of
// its host. The host erases that volume with the PVC, whatever the reclaim policy here says.
//
// The sources are known from the code of these tools. A list of real sources can't replace this,
// because the real volumes of k3s are hostPath volumes too.
func IsStandIn(pv *corev1.PersistentVolume) bool {
	const (
		vclusterDriver = "fake"
		k3kDriver      = "pseudopv"
		liqoPath       = "liqo-placeholder"
	)
	if flex := pv.Spec.FlexVolume; flex != nil {
		return flex.Driver == vclusterDriver || flex.Driver == k3kDriver
	}
	return pv.Spec.HostPath != nil && strings.HasSuffix(pv.Spec.HostPath.Path, liqoPath)
}
