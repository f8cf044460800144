package waits

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// OfUnmounted returns a finding if pods list the PVC among their volumes, but none of their containers
// mounts it. Such pods look healthy, and lose their files with each restart.
func (c *Cluster) OfUnmounted(claim *corev1.PersistentVolumeClaim) []Finding {
	pods := c.application
	if pods == nil {
		pods = c.Pods.seen()[KeyOf(claim)]
	}

	var names []string
	for _, pod := range pods {
		if isDone(pod) || !Uses(pod, claim) {
			continue
		}
		if !leavesUnmounted(pod, claim.Name) {
			return nil // Beside such a pod, the others may list the PVC only to run on the same node.
		}
		names = append(names, pod.Name)
	}
	if len(names) == 0 {
		return nil
	}

	w := waitf(Intended, "", "no container of pod %s mounts it, so nothing is written to this volume, and a restart can lose the data "+
		"that is meant for it. Copy that data out of the pod first, and then add the volume to volumeMounts or volumeDevices", Enumerate(names, ", "))
	return []Finding{{Wait: w, Claim: KeyOf(claim)}}
}

// leavesUnmounted reports whether no container or init container of the pod has the PVC as a mount or a device.
func leavesUnmounted(pod *corev1.Pod, claim string) bool {
	if len(pod.Spec.Containers) == 0 { // trimPod drops the containers only if they mount all PVCs.
		return false
	}
	return !hasMount(pod, claim) && !hasDevice(pod, claim)
}

func hasMount(pod *corev1.Pod, claim string) bool {
	return hasContainer(pod, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return isVolumeOf(pod, m.Name, claim) })
	})
}

func hasDevice(pod *corev1.Pod, claim string) bool {
	return hasContainer(pod, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return isVolumeOf(pod, d.Name, claim) })
	})
}

func hasContainer(pod *corev1.Pod, matches func(corev1.Container) bool) bool {
	return slices.ContainsFunc(pod.Spec.Containers, matches) || slices.ContainsFunc(pod.Spec.InitContainers, matches)
}

// isVolumeOf reports whether the pod's volume of that name is the named PVC.
func isVolumeOf(pod *corev1.Pod, name, claim string) bool {
	return claim != "" && slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Name == name && ClaimName(pod, &v) == claim
	})
}
