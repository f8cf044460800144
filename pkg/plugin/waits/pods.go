package waits

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/ephemeral"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// This file relates pods to the PVCs that they use.

// Pods indexes pods by the PVCs that they name. The PVCs need not exist.
type Pods map[types.NamespacedName][]*corev1.Pod

// Add indexes the pod if it names a PVC. It keeps only the fields that this package needs, because
// whole pods may take more memory than all other objects together.
func (p Pods) Add(pod *corev1.Pod) {
	names := claimNames(pod)
	if len(names) == 0 {
		return
	}

	trimmed := trimPod(pod)
	for _, name := range names {
		key := types.NamespacedName{Namespace: pod.Namespace, Name: name}
		p[key] = append(p[key], trimmed)
	}
}

// using returns the pods that use the PVC; see Uses.
func (p Pods) using(claim *corev1.PersistentVolumeClaim) []*corev1.Pod {
	return lists.Filter(p[KeyOf(claim)], func(pod *corev1.Pod) bool { return Uses(pod, claim) })
}

// PodsOf returns the pods that use the PVC. With an error, some may be missing.
func (c *Cluster) PodsOf(claim *corev1.PersistentVolumeClaim) ([]*corev1.Pod, error) {
	list := c.Pods
	if claim.Spec.VolumeName == "" && claim.DeletionTimestamp == nil {
		// No pod can have started without a volume, so the smaller list is enough.
		list = c.TroubledPods
	}
	pods, err := list.get(claim.Namespace)
	return pods.using(claim), err
}

// Uses reports whether a pod of the PVC's namespace uses the PVC, either by name or as a generic
// ephemeral volume. The PVC of an ephemeral volume counts only if the pod owns it.
func Uses(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) bool {
	for _, v := range pod.Spec.Volumes {
		if ClaimName(pod, &v) != claim.Name {
			continue
		}
		if v.Ephemeral == nil || ephemeral.VolumeIsForPod(pod, claim) == nil {
			return true
		}
	}
	return false
}

// ClaimName returns the name of the PVC behind a volume of the pod, or "" if the volume has no PVC.
func ClaimName(pod *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.Ephemeral != nil:
		return ephemeral.VolumeClaimName(pod, v)
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	}
	return ""
}

// claimNames returns the names of the pod's PVCs, without duplicates.
func claimNames(pod *corev1.Pod) []string {
	var names []string
	for i := range pod.Spec.Volumes {
		if name := ClaimName(pod, &pod.Spec.Volumes[i]); name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// trimPod returns a copy of the pod with only the fields that this package reads.
func trimPod(pod *corev1.Pod) *corev1.Pod {
	trimmed := &corev1.Pod{
		Namespace:         pod.Namespace,
		Name:              pod.Name,
		UID:               pod.UID,
		CreationTimestamp: pod.CreationTimestamp,
		DeletionTimestamp: pod.DeletionTimestamp,
		Finalizers:        pod.Finalizers,
		Spec: corev1.PodSpec{
			NodeName:      pod.Spec.NodeName,
			SchedulerName: pod.Spec.SchedulerName,
			Volumes:       pod.Spec.Volumes,
		},
		Status: corev1.PodStatus{
			Phase:      pod.Status.Phase,
			Conditions: pod.Status.Conditions,
		},
	}

	// The remaining fields are needed only to explain a problem.
	isUnmounted := func(claimName string) bool { return leavesUnmounted(pod, claimName) }
	if !IsTroubled(pod) && !slices.ContainsFunc(claimNames(pod), isUnmounted) {
		return trimmed
	}

	if BypassesScheduler(pod) {
		trimmed.Spec.SchedulerName = "" // No scheduler has seen this pod, so none is to blame.
	}
	trimmed.Labels = pod.Labels
	trimmed.OwnerReferences = pod.OwnerReferences
	trimmed.DeletionGracePeriodSeconds = pod.DeletionGracePeriodSeconds
	trimmed.Spec.NodeSelector = pod.Spec.NodeSelector
	trimmed.Spec.Affinity = pod.Spec.Affinity
	trimmed.Spec.Tolerations = pod.Spec.Tolerations
	trimmed.Spec.SchedulingGates = pod.Spec.SchedulingGates
	trimmed.Status.ContainerStatuses = containerStatuses(pod)
	for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		trimmed.Spec.Containers = append(trimmed.Spec.Containers, corev1.Container{
			VolumeMounts:  container.VolumeMounts,
			VolumeDevices: container.VolumeDevices,
		})
	}
	return trimmed
}

// BypassesScheduler reports whether the pod was created with spec.nodeName. Only then does a field
// manager own that field, because the scheduler's binding leaves no entry in managedFields.
func BypassesScheduler(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Subresource == "" && managesNodeName(entry)
	})
}

// managesNodeName reports whether the entry includes the field spec.nodeName.
func managesNodeName(entry metav1.ManagedFieldsEntry) bool {
	if entry.FieldsV1 == nil {
		return false
	}

	var fields struct {
		Spec struct {
			NodeName *struct{} `json:"f:nodeName"`
		} `json:"f:spec"`
	}
	// This can't fail, because the API server has validated the entry.
	_ = json.Unmarshal(entry.FieldsV1.GetRawBytes(), &fields)
	return fields.Spec.NodeName != nil
}
