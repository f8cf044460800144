package retention

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

const (
	// mayastor has a garbage collector that destroys even an attached volume whose deleted
	// PersistentVolume is missing, or is Released with Retain. That is known from its source.
	mayastor = "io.openebs.csi-mayastor"
	// collectorOff must be explicit, because older releases collect without any flag.
	collectorOff = "--enable-orphan-vol-gc=false"
	// carina deletes the volumes that have no PersistentVolume. That is known from its source.
	carina = "carina.storage.io"
)

// CollectorWarning is what all commands say about a volume that MayBeCollected. It has no final period.
const CollectorWarning = "Mayastor can erase the volume of a deleted PersistentVolume even with Retain, unless its controller has " +
	collectorOff + ". Copy the files before any pod that uses them stops"

// MayBeCollected reports whether the PersistentVolume is Terminating, and its driver may erase the
// volume if it gets Retain or is recreated. driverPods are those that are seen to have its sidecar.
func MayBeCollected(pv *corev1.PersistentVolume, driverPods []*corev1.Pod) bool {
	if pv.DeletionTimestamp == nil || pv.Spec.CSI == nil || pv.Spec.CSI.Driver != mayastor {
		return false
	}
	return len(driverPods) == 0 || slices.ContainsFunc(driverPods, mayCollect)
}

// RepairHazard says why a Terminating PersistentVolume must not be recreated under its living PVC,
// without a final period, or returns "". Once the PVC is deleted too, only MayBeCollected counts:
// Carina's PersistentVolume is then about to vanish anyway, so recreating it can only help.
func RepairHazard(pv *corev1.PersistentVolume, driverPods []*corev1.Pod) string {
	switch {
	case MayBeCollected(pv, driverPods):
		return CollectorWarning
	case pv.DeletionTimestamp != nil && pv.Spec.CSI != nil && pv.Spec.CSI.Driver == carina:
		return "Carina erases a volume whose PersistentVolume is missing, even with Retain. Copy the files before any pod that uses them stops"
	}
	return ""
}

func mayCollect(pod *corev1.Pod) bool {
	return !slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool {
		return slices.Contains(c.Command, collectorOff) || slices.Contains(c.Args, collectorOff)
	})
}
