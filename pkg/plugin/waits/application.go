package waits

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// Application is a pod or a workload that a user asks about, together with its pods.
type Application struct {
	// Object is the pod, or a workload such as a Deployment.
	Object metav1.Object
	Pods   []*corev1.Pod
}

// Claims returns the sorted names of the PVCs that the application uses or is about to create.
func (a Application) Claims() []string {
	names := sets.New[string]()

	// The PVCs of a StatefulSet's templates may not exist yet. A StatefulSet that is scaled to zero
	// must not appear to use no PVC, so at least the PVCs of its first pod count.
	summary, _ := summarizeWorkload(a.Object)
	for _, key := range summary.claimsThroughNextPod() {
		if template, _ := summary.templateOf(key.Name); template != nil || summary.wantedPods == 0 {
			names.Insert(key.Name)
		}
	}

	for _, pod := range a.Pods {
		names.Insert(claimNames(pod)...)
	}
	for _, v := range a.volumes() {
		if v.PersistentVolumeClaim != nil {
			names.Insert(v.PersistentVolumeClaim.ClaimName)
		}
	}
	return sets.List(names)
}

// volumes returns the volumes of the workload's pod template and of all pods, with duplicates.
func (a Application) volumes() []corev1.Volume {
	_, templateVolumes := summarizeWorkload(a.Object)
	volumes := slices.Clone(templateVolumes)
	for _, pod := range a.Pods {
		volumes = append(volumes, pod.Spec.Volumes...)
	}
	return volumes
}

// AskAbout makes all further answers of the Cluster put the pods of the application first.
func (c *Cluster) AskAbout(a Application) {
	c.appObject = a.Object
	c.appPods = a.Pods
	c.troubledAppPods = c.troubledPodsOf(a)
}

// isTroubledAppPod reports whether the pod belongs to the application of AskAbout, and isn't working.
func (c *Cluster) isTroubledAppPod(pod *corev1.Pod) bool {
	return slices.ContainsFunc(c.troubledAppPods, func(appPod *corev1.Pod) bool { return appPod.UID == pod.UID })
}

// troubledPodsOf returns the pods of the application that aren't working. Failed pods count only if
// no other pod has taken their place.
func (c *Cluster) troubledPodsOf(a Application) []*corev1.Pod {
	hasNotFailed := func(pod *corev1.Pod) bool { return pod.Status.Phase != corev1.PodFailed }
	if slices.ContainsFunc(a.Pods, hasNotFailed) {
		return lists.Filter(a.Pods, c.isWorthReporting)
	}
	return lists.Filter(a.Pods, func(pod *corev1.Pod) bool { return isDone(pod) || c.isWorthReporting(pod) })
}

// WithoutClaims describes an application that has no PVC, in a clause without a subject. If one of
// its pods isn't working, the clause also says why.
func (c *Cluster) WithoutClaims(a Application) string {
	text := "uses no PVC, so no storage is involved"
	if inline := lists.Filter(a.volumes(), mayUseStorageSystem); len(inline) > 0 {
		text = "uses no PVC, but defines the volume " + inline[0].Name + " in its own spec"
	}

	pods := c.troubledPodsOf(a)
	if len(pods) == 0 {
		return text
	}
	// With an empty PVC, the checks of the volume find nothing, and those of the pod remain.
	withoutClaim := podClaim{Cluster: c, pod: pods[0], claim: &corev1.PersistentVolumeClaim{}}
	return joinClauses(text, withoutClaim.briefWait().Cause)
}

// mayUseStorageSystem reports whether the volume is anything but scratch space or data from the API
// server.
func mayUseStorageSystem(v corev1.Volume) bool {
	isFromAPIServer := v.ConfigMap != nil || v.Secret != nil || v.Projected != nil || v.DownwardAPI != nil
	return !isFromAPIServer && v.EmptyDir == nil
}
