package retention

// In a virtual cluster, such as one of vcluster, k3k or Liqo, a PersistentVolume can be a mere
// placeholder for a volume of the host cluster. This file recognizes those placeholders.

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// AnnHostPV marks a PersistentVolume that vcluster has copied from the host cluster, which it does
// with the setting sync.toHost.persistentVolumes.
const AnnHostPV = "vcluster.loft.sh/host-pv"

// HostPVWarning is the RepairHazard of a deleted PersistentVolume with AnnHostPV.
const HostPVWarning = "vcluster can delete the host's PersistentVolume if this deleted copy gets Retain or is recreated. " +
	"Copy the files before any pod that uses them stops, or have Retain set on the real PersistentVolume in the host"

// StandInWarning is what all commands say about a PersistentVolume for which IsStandIn is true,
// unless it has a RepairHazard. It has no final period.
const StandInWarning = "It only stands for a volume of the host cluster, as in vcluster, k3k or Liqo, " +
	"so nothing here protects the data. " +
	"Copy the files before any pod that uses them stops, or have Retain set on the real PersistentVolume in the host. " +
	"Running undelete in the host does not work yet"

// IsStandIn reports whether a PersistentVolume is only a placeholder for a volume of the host
// cluster. The host erases that volume with the PVC, whatever the placeholder's reclaim policy is.
//
// It looks for the fake volume sources that these tools write, which are known from their code.
// Accepting only real kinds of source wouldn't work, because Liqo's placeholders and the real
// volumes of k3s are both hostPath volumes.
func IsStandIn(pv *corev1.PersistentVolume) bool {
	const (
		vclusterDriver = "fake"
		k3kDriver      = "pseudopv"
		liqoPath       = "liqo-placeholder"
	)
	if isDeletedCopyOfHostPV(pv) {
		return true
	}
	if flex := pv.Spec.FlexVolume; flex != nil {
		return flex.Driver == vclusterDriver || flex.Driver == k3kDriver
	}
	return pv.Spec.HostPath != nil && strings.HasSuffix(pv.Spec.HostPath.Path, liqoPath)
}

// IsCopyOfHostPV reports whether vcluster syncs the PersistentVolume with one of the host cluster.
// Its reclaim policy then reaches the host, but its claimRef doesn't.
func IsCopyOfHostPV(pv *corev1.PersistentVolume) bool { return pv.Annotations[AnnHostPV] != "" }

// isDeletedCopyOfHostPV reports whether a change of the PersistentVolume makes vcluster pass on the
// deletion to the host instead of that change.
func isDeletedCopyOfHostPV(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp != nil && IsCopyOfHostPV(pv)
}
