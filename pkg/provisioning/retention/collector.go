package retention

// Some drivers have their own garbage collector, which erases volumes without a DeleteVolume call.
// Neither a delete delay nor the reclaim policy Retain stops it. This file warns about those drivers.
// Their behavior is known from their source code.

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

const (
	// mayastorDriver destroys even an attached volume if its deleted PersistentVolume is missing,
	// or is Released with Retain.
	mayastorDriver = "io.openebs.csi-mayastor"
	// mayastorCollectorOffFlag turns off Mayastor's garbage collector. It must be given explicitly,
	// because releases from before January 2025 collect without any flag.
	mayastorCollectorOffFlag = "--enable-orphan-vol-gc=false"
	// carinaDriver deletes the volumes that have no PersistentVolume.
	carinaDriver = "carina.storage.io"
)

// CollectorWarning is what all commands say about a volume for which MayBeCollected is true. It has
// no final period.
const CollectorWarning = "Mayastor can erase the volume of a deleted PersistentVolume even with Retain, " +
	"unless its controller has " + mayastorCollectorOffFlag + ". Copy the files before any pod that uses them stops"

// MayBeCollected reports whether the PersistentVolume is Terminating, and its driver may erase the
// volume even if the PersistentVolume gets Retain or is recreated. driverPods are the pods that are
// known to run the driver's sidecar. Without any, the garbage collector is assumed to be on.
func MayBeCollected(pv *corev1.PersistentVolume, driverPods []*corev1.Pod) bool {
	if !isTerminatingVolumeOf(pv, mayastorDriver) {
		return false
	}
	return len(driverPods) == 0 || slices.ContainsFunc(driverPods, mayRunCollector)
}

// RepairHazard says why a Terminating PersistentVolume must not be recreated while its PVC still
// exists. The text has no final period, and is empty if no hazard is known.
//
// Once the PVC is deleted too, use MayBeCollected and IsStandIn instead. Carina's PersistentVolume
// is then about to vanish anyway, so recreating it can only help.
func RepairHazard(pv *corev1.PersistentVolume, driverPods []*corev1.Pod) string {
	switch {
	case MayBeCollected(pv, driverPods):
		return CollectorWarning
	case isDeletedCopyOfHostPV(pv):
		return HostPVWarning
	case isTerminatingVolumeOf(pv, carinaDriver):
		return "Carina erases a volume whose PersistentVolume is missing, even with Retain. " +
			"Copy the files before any pod that uses them stops"
	default:
		return ""
	}
}

func isTerminatingVolumeOf(pv *corev1.PersistentVolume, driver string) bool {
	return pv.DeletionTimestamp != nil && pv.Spec.CSI != nil && pv.Spec.CSI.Driver == driver
}

// mayRunCollector reports whether no container of a Mayastor pod turns off the garbage collector.
func mayRunCollector(pod *corev1.Pod) bool {
	for _, container := range pod.Spec.Containers {
		if slices.Contains(slices.Concat(container.Command, container.Args), mayastorCollectorOffFlag) {
			return false
		}
	}
	return true
}
