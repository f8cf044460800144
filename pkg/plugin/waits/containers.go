package waits

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// This file reads the statuses of a pod's containers. They show whether the kubelet has mounted the
// volumes, and which container keeps the pod from being ready.

// statusShowsMounted reports whether the pod's status proves that the kubelet has mounted its
// volumes. The kubelet mounts them first, then creates the sandbox, and then starts the containers.
func statusShowsMounted(pod *corev1.Pod) bool {
	sandbox := podCondition(pod, corev1.PodReadyToStartContainers).Status
	if sandbox == corev1.ConditionTrue && awaitsStart(pod) {
		return true
	}

	for _, status := range containerStatuses(pod) {
		if status.State.Running != nil || isWaitingAfterMount(status) {
			return true
		}

		exit := status.State.Terminated
		if exit == nil || !reasonImpliesMount(exit.Reason) || sandbox == corev1.ConditionFalse {
			continue
		}
		// Once the pod has started, a successful exit proves nothing: it may be that of an init
		// container that completed before the node rebooted.
		if exit.ExitCode != 0 || awaitsStart(pod) {
			return true
		}
	}
	return false
}

// isWaitingAfterMount reports whether the container is waiting for something that comes after the
// mounts, such as its image.
func isWaitingAfterMount(status corev1.ContainerStatus) bool {
	waiting := status.State.Waiting
	return waiting != nil && waiting.Reason != "" && reasonImpliesMount(waiting.Reason)
}

// reasonImpliesMount reports whether a container gets this reason only after the volumes are mounted.
func reasonImpliesMount(reason string) bool {
	// These are the reasons of a new pod, and of a pod whose node has rebooted.
	beforeMount := []string{"ContainerCreating", "PodInitializing", "Unknown", "ContainerStatusUnknown"}
	return !slices.Contains(beforeMount, reason)
}

// lastContainerStart returns the latest start of a container that has exited since. The volumes were
// mounted at that time. It returns the zero time if no container has exited.
func lastContainerStart(pod *corev1.Pod) time.Time {
	var start time.Time
	for _, status := range containerStatuses(pod) {
		if exit := lastExit(status); exit != nil {
			start = latest(start, exit.StartedAt.Time)
		}
	}
	return start
}

// describeContainers describes the first container that holds up the pod. If that container has run,
// logAdvice says how to read its log. Both results are empty if no container stands out.
func describeContainers(pod *corev1.Pod) (description, logAdvice string) {
	for _, status := range containerStatuses(pod) {
		subject := "container " + status.Name
		command := hint.Spell("kubectl logs -n %s %s -c %s", pod.Namespace, pod.Name, status.Name)
		exit := lastExit(status)

		switch state := status.State; {
		case state.Waiting != nil && state.Waiting.Reason == "CrashLoopBackOff":
			description = subject + " is in CrashLoopBackOff"
			command = command.Add(" --previous")
		case isWaitingAfterMount(status):
			return Quote(joinClauses(subject+" is in "+state.Waiting.Reason, state.Waiting.Message)), ""
		case state.Terminated != nil && state.Terminated.ExitCode != 0:
			description = subject + " has failed"
		case state.Running != nil && !status.Ready:
			description = subject + " is running"
			exit = nil // The last exit of a running container may be weeks old.
		default:
			continue
		}

		if exit != nil {
			details := joinClauses(fmt.Sprint("exit code ", exit.ExitCode), exit.Reason, exit.Message)
			description += " (" + Quote(details) + ")"
		}
		return description, "to read its log, run " + hint.Command(command)
	}
	return "", ""
}

// containerStatuses returns the statuses of the init containers, and then those of the other
// containers.
func containerStatuses(pod *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
}

func hasRunningContainer(pod *corev1.Pod) bool {
	return slices.ContainsFunc(containerStatuses(pod), func(status corev1.ContainerStatus) bool {
		return status.State.Running != nil
	})
}

// lastExit returns the container's most recent termination, or nil if it has never exited.
func lastExit(status corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
}
