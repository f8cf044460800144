package waits

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// OfUnmounted returns a finding if pods list the PVC among their volumes, but none of their
// containers mounts it. Such pods look healthy, but can lose their files with each restart.
// Otherwise it returns nil.
func (c *Cluster) OfUnmounted(claim *corev1.PersistentVolumeClaim) []Finding {
	allPods := c.Pods.bestEffort().using(claim)
	// If the user has asked about an application, only its pods get the warning.
	pods := c.appPods
	if pods == nil {
		pods = allPods
	}

	var podNames []string
	for _, pod := range pods {
		if workload.HasEnded(pod) || !Uses(pod, claim) {
			continue
		}
		if !leavesUnmounted(pod, claim.Name) {
			// This pod mounts the PVC, so the others may list it only to run on the same node.
			return nil
		}
		podNames = append(podNames, pod.Name)
	}
	if len(podNames) == 0 {
		return nil
	}

	names := Enumerate(podNames, ", ")
	// This says nothing about other pods, because one of another application may mount the PVC.
	risk := "so this pod writes nothing to the volume, and a restart can lose the data that is meant for it"
	hasMountedClaim := func(pod *corev1.Pod) bool {
		return workload.HasEnded(pod) && !leavesUnmounted(pod, claim.Name)
	}
	if i := slices.IndexFunc(allPods, hasMountedClaim); i >= 0 {
		// A finished pod proves nothing. It may be a task of a pipeline whose helper only reserves the
		// node, or a Job that prepared the volume for a pod that lacks its mount.
		risk = fmt.Sprintf("unlike those of pod %s. If pod %s is meant to write to this volume, "+
			"a restart can lose that data", allPods[i].Name, names)
	}

	w := newWaitf(Intended, "",
		"no container of pod %s mounts it, %s. "+
			"Copy that data out of the pod first, and then add the volume to volumeMounts or volumeDevices",
		names, risk)
	return []Finding{{Wait: w, Claim: KeyOf(claim)}}
}

// leavesUnmounted reports whether no container of the pod has the named PVC as a mount or a device.
func leavesUnmounted(pod *corev1.Pod, claimName string) bool {
	if len(pod.Spec.Containers) == 0 {
		return false // trimPod drops the containers only if they mount all PVCs.
	}
	return !hasVolumeMount(pod, claimName) && !hasVolumeDevice(pod, claimName)
}

// hasVolumeMount reports whether a container or init container lists the named PVC under
// volumeMounts.
func hasVolumeMount(pod *corev1.Pod, claimName string) bool {
	isForClaim := func(mount corev1.VolumeMount) bool { return volumeRefersTo(pod, mount.Name, claimName) }
	return hasContainer(pod, func(container corev1.Container) bool {
		return slices.ContainsFunc(container.VolumeMounts, isForClaim)
	})
}

// hasVolumeDevice reports whether a container or init container lists the named PVC under
// volumeDevices.
func hasVolumeDevice(pod *corev1.Pod, claimName string) bool {
	isForClaim := func(device corev1.VolumeDevice) bool { return volumeRefersTo(pod, device.Name, claimName) }
	return hasContainer(pod, func(container corev1.Container) bool {
		return slices.ContainsFunc(container.VolumeDevices, isForClaim)
	})
}

// hasContainer reports whether any container or init container of the pod matches.
func hasContainer(pod *corev1.Pod, matches func(corev1.Container) bool) bool {
	return slices.ContainsFunc(pod.Spec.Containers, matches) || slices.ContainsFunc(pod.Spec.InitContainers, matches)
}

// volumeRefersTo reports whether the named volume of the pod refers to the named PVC.
func volumeRefersTo(pod *corev1.Pod, volumeName, claimName string) bool {
	if claimName == "" {
		return false // An empty name would match every volume that has no PVC.
	}
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Name == volumeName && ClaimName(pod, &v) == claimName
	})
}
