package waits

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file decides from a pod's status whether the pod has a problem, and since when.

// IsTroubled reports whether the pod is neither working nor done. The phase alone is not enough,
// because it stays Running through a crash loop or a reboot of the node.
func IsTroubled(pod *corev1.Pod) bool {
	readiness := podCondition(pod, corev1.PodReady).Status
	isReady := readiness == corev1.ConditionTrue || readiness == "" // A missing condition shows no problem.
	isWorking := isReady && pod.Status.Phase == corev1.PodRunning && pod.DeletionTimestamp == nil
	return !isWorking && !isDone(pod)
}

// isWorthReporting is like IsTroubled, but leaves out a pod that is terminating normally.
func (c *Cluster) isWorthReporting(pod *corev1.Pod) bool {
	if pod.DeletionTimestamp == nil {
		return IsTroubled(pod)
	}

	// A grace period can last for hours, so a slow pod counts even before it is overdue.
	isSlow := c.Now.Sub(waitingSince(pod)) >= stuckAfter
	isStuck := isSlow || c.isRemovalOverdue(pod) || c.describeNodeFault(pod.Spec.NodeName) != ""
	return isStuck && pod.Spec.NodeName != ""
}

// isDone reports whether the pod has ended, and nobody is waiting for it. A deleted pod is never
// done, because the kubelet marks it Succeeded or Failed before it unmounts the volumes.
func isDone(pod *corev1.Pod) bool {
	return workload.HasEnded(pod) && pod.DeletionTimestamp == nil
}

// awaitsStart reports whether the pod is Pending and has not been deleted. It may have a node.
func awaitsStart(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodPending && pod.DeletionTimestamp == nil
}

// awaitsScheduler reports whether the pod needs a node. A pod with scheduling gates doesn't count,
// because no scheduler or autoscaler considers it.
func awaitsScheduler(pod *corev1.Pod) bool {
	return awaitsStart(pod) && pod.Spec.NodeName == "" && len(pod.Spec.SchedulingGates) == 0
}

// waitingSince returns when the pod's present problem began.
func waitingSince(pod *corev1.Pod) time.Time {
	if pod.DeletionTimestamp != nil {
		if workload.HasEnded(pod) {
			return stoppedAt(pod)
		}
		return deletedAt(pod)
	}

	conditionType := corev1.PodReady
	if awaitsStart(pod) {
		conditionType = corev1.PodScheduled
	}
	return cmp.Or(podCondition(pod, conditionType).LastTransitionTime.Time, pod.CreationTimestamp.Time)
}

// teardownTime is more than a kubelet usually needs to remove a pod whose containers have stopped.
const teardownTime = 15 * time.Second

// isRemovalOverdue reports whether a Terminating pod should already be gone.
func (c *Cluster) isRemovalOverdue(pod *corev1.Pod) bool {
	return c.Now.Sub(stoppedAt(pod)) > teardownTime
}

// stoppedAt returns when the containers of a Terminating pod stopped. If they have not stopped yet,
// it returns the end of the grace period.
func stoppedAt(pod *corev1.Pod) time.Time {
	if !workload.HasEnded(pod) {
		return pod.DeletionTimestamp.Time
	}

	// The grace period of a database can last for an hour after its containers have stopped, so the
	// times of their exits count instead.
	stopped := deletedAt(pod)
	for _, status := range containerStatuses(pod) {
		if exit := lastExit(status); exit != nil {
			stopped = latest(stopped, exit.FinishedAt.Time)
		}
	}
	return stopped
}

// deletedAt returns when a Terminating pod was deleted. Its deletionTimestamp is later: that is the
// end of the grace period.
func deletedAt(pod *corev1.Pod) time.Time {
	gracePeriod := time.Duration(ptr.Deref(pod.DeletionGracePeriodSeconds, 0)) * time.Second
	return pod.DeletionTimestamp.Add(-gracePeriod)
}

// podCondition returns the pod's condition of the given type, or the zero value.
func podCondition(pod *corev1.Pod, conditionType corev1.PodConditionType) corev1.PodCondition {
	for _, condition := range pod.Status.Conditions {
		if condition.Type == conditionType {
			return condition
		}
	}
	return corev1.PodCondition{}
}
