package node

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
)

// Pod returns a pod that runs a shell command once. Each claim is mounted at /<its name>.
func Pod(name, command string, claims ...string) *corev1.Pod {
	container := corev1.Container{
		Name: "shell", Image: Shell, ImagePullPolicy: corev1.PullNever, Command: []string{"sh", "-c", command},
		TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
	}
	pod := &corev1.Pod{Name: name, Spec: corev1.PodSpec{
		RestartPolicy: corev1.RestartPolicyNever, TerminationGracePeriodSeconds: new(int64(1)),
	}}
	for _, claim := range claims {
		container.VolumeMounts = append(container.VolumeMounts, corev1.VolumeMount{Name: claim, MountPath: "/" + claim})
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: claim,
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}})
	}
	pod.Spec.Containers = []corev1.Container{container}
	return pod
}

// CSIDriver returns the CSIDriver of a test driver: without attachment, with inline volumes and storage capacity tracking.
func CSIDriver(name string) *storagev1.CSIDriver {
	return &storagev1.CSIDriver{Name: name, Spec: storagev1.CSIDriverSpec{
		AttachRequired: new(false), PodInfoOnMount: new(true), StorageCapacity: new(true), FSGroupPolicy: new(storagev1.FileFSGroupPolicy),
		VolumeLifecycleModes: []storagev1.VolumeLifecycleMode{storagev1.VolumeLifecyclePersistent, storagev1.VolumeLifecycleEphemeral},
	}}
}
