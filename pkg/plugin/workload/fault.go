package workload

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// This file reads the status of a pod to find out what keeps its sidecar from working.

// FaultKind classifies what keeps the sidecar of a pod from working.
type FaultKind int

const (
	// NoFault means that the sidecar is ready, and nothing is known to be wrong with its driver.
	NoFault FaultKind = iota
	// Unreported means that the pod has a node, but no kubelet has reported its status.
	Unreported
	// PodDown means that the pod is not scheduled or initialized, is being deleted, has ended, or has
	// lost its node.
	PodDown
	// DriverDown means that the driver's container is not running.
	DriverDown
	// SidecarDown means that the sidecar's container is not running.
	SidecarDown
	// DriverUnready means that the driver's container is running, but its readiness probe fails.
	DriverUnready
	// SidecarUnready means that the sidecar's container is running, but its readiness probe fails.
	SidecarUnready
)

// Fault is the root cause of a pod's trouble. The zero value means that there is none.
type Fault struct {
	Kind FaultKind
	// Cause describes the fault for the user.
	Cause string
	// Container is the container whose log tells more. If it is empty, the pod's events do.
	Container string
	// Crashed means that the log to read is that of the container's previous run.
	Crashed bool
}

// FaultOf returns the fault of the pod whose sidecar is in the container with that name. socket is
// the sidecar's --csi-address, or "" if that is unknown.
func FaultOf(pod *corev1.Pod, container, socket string) Fault {
	status := containerStatus(pod, container)
	hasStatus := status.Name != ""
	podName := "pod " + pod.Name

	switch {
	case pod.DeletionTimestamp != nil:
		return Fault{Kind: PodDown, Cause: podName + " is being deleted"}
	case HasEnded(pod):
		reason := cmp.Or(pod.Status.Reason, string(pod.Status.Phase))
		return Fault{Kind: PodDown, Cause: podName + " has ended: " + reason}
	case !hasStatus && pod.Spec.NodeName == "":
		reason := cmp.Or(unmetConditionReason(pod, corev1.PodScheduled), "Pending")
		return Fault{Kind: PodDown, Cause: podName + " is not scheduled: " + reason}
	case !hasStatus:
		return Fault{Kind: Unreported, Cause: "no kubelet has reported on " + podName}
	}

	// A sidecar is not ready while its driver is down, so the driver's fault is the root cause.
	if fault := driverFault(pod, container, socket); fault.Kind != NoFault {
		return fault
	}

	switch {
	case status.Ready && hasLostNode(pod):
		return Fault{Kind: PodDown, Cause: "node " + pod.Spec.NodeName + " of " + podName + " has stopped reporting"}
	case status.Ready:
		return Fault{}
	case status.State.Running != nil:
		return notReadyFault(SidecarUnready, pod, container)
	}
	return sidecarDownFault(pod, status)
}

// sidecarDownFault describes a sidecar that is not running, with the last line of its termination
// message. The driver's message is never quoted like this, because its log may contain secrets.
func sidecarDownFault(pod *corev1.Pod, status corev1.ContainerStatus) Fault {
	fault := notRunningFault(SidecarDown, pod, status)

	// A killed process leaves no message, so the kubelet substitutes whatever it logged last.
	if termination := lastTermination(status); termination != nil && termination.Message != "" && !wasKilled(termination) {
		lines := strings.Split(strings.TrimSpace(termination.Message), "\n")
		fault.Cause += ": " + lines[len(lines)-1]
	}
	return fault
}

// driverFault returns the fault of the first container that is not ready and may be the sidecar's
// driver. It returns the zero Fault if there is no such container.
func driverFault(pod *corev1.Pod, sidecarName, socket string) Fault {
	sidecar, err := Container(&pod.Spec, sidecarName)
	if err != nil {
		return Fault{}
	}

	provisioners := containerNames(Sidecars(&pod.Spec))
	for _, container := range Running(&pod.Spec) {
		status := containerStatus(pod, container.Name)
		isReportedUnready := status.Name != "" && !status.Ready
		isProvisioner := slices.Contains(provisioners, container.Name)
		if !isReportedUnready || isProvisioner || !mayBeDriver(&container, sidecar, socket) {
			continue
		}

		waiting := status.State.Waiting
		switch {
		case status.State.Running != nil:
			return notReadyFault(DriverUnready, pod, container.Name)
		case waiting != nil && isStarting(waiting):
			return Fault{Kind: PodDown, Cause: fmt.Sprintf("pod %s has not started (%s)", pod.Name, waiting.Reason)}
		}
		return notRunningFault(DriverDown, pod, status)
	}
	return Fault{}
}

// notReadyFault describes a container that is running, but whose readiness probe fails.
func notReadyFault(kind FaultKind, pod *corev1.Pod, container string) Fault {
	return Fault{
		Kind:      kind,
		Cause:     fmt.Sprintf("container %s of pod %s is running but not ready", container, pod.Name),
		Container: container,
	}
}

// notRunningFault describes a container that is waiting or has terminated.
func notRunningFault(kind FaultKind, pod *corev1.Pod, status corev1.ContainerStatus) Fault {
	fault := Fault{
		Kind:    kind,
		Crashed: status.State.Terminated == nil && status.LastTerminationState.Terminated != nil,
	}

	var details []string
	if waiting := status.State.Waiting; waiting != nil {
		details = append(details, waiting.Reason)
	}
	if termination := lastTermination(status); termination != nil {
		fault.Container = status.Name // Only a container that has run has a log.

		// The reason "Error" adds nothing to the exit code, unlike a reason such as "OOMKilled".
		reason := strings.TrimPrefix(termination.Reason, "Error")
		details = append(details, strings.TrimSpace(fmt.Sprintf("%s exit code %d", reason, termination.ExitCode)))
	}

	summary := cmp.Or(strings.Join(details, ", "), "not started")
	fault.Cause = fmt.Sprintf("container %s of pod %s is not running (%s)", status.Name, pod.Name, summary)
	if kill := describeKill(pod, status); kill != "" {
		fault.Cause += ": it " + kill
	}
	return fault
}

// timeToRecover is how long a container must run before the kubelet forgets its earlier crashes.
const timeToRecover = 10 * time.Minute

// RecentKill says how the previous run of a running container was killed. It returns "" if that run
// ended in another way, or so long ago that it doesn't explain the container's present state.
func RecentKill(pod *corev1.Pod, container string, now time.Time) string {
	status := containerStatus(pod, container)
	hasJustRestarted := status.State.Running != nil && now.Sub(Started(pod, container)) < timeToRecover
	if kill := describeKill(pod, status); kill != "" && hasJustRestarted {
		return "its previous run " + kill
	}
	return ""
}

// describeKill says, in a clause without a subject, how the container's latest finished run was
// killed. It returns "" unless a lack of memory may be the reason.
func describeKill(pod *corev1.Pod, status corev1.ContainerStatus) string {
	switch termination := lastTermination(status); {
	case termination == nil || !wasKilled(termination):
		return ""
	case termination.Reason == reasonOOMKilled:
		// The node may have run out of memory, so this doesn't claim that the limit was reached.
		return "was OOMKilled, and " + describeMemoryLimit(pod, status.Name)
	case termination.Reason == "Error":
		return "was killed, for example after a failed liveness probe or for lack of memory, and " +
			describeMemoryLimit(pod, status.Name)
	}
	return "" // The kubelet also uses the exit code for a container that it has lost track of.
}

const reasonOOMKilled = "OOMKilled"

// wasKilled reports whether a run of a container was ended by SIGKILL.
func wasKilled(termination *corev1.ContainerStateTerminated) bool {
	const exitCodeOfSIGKILL = 137
	return termination.ExitCode == exitCodeOfSIGKILL || termination.Reason == reasonOOMKilled
}

// describeMemoryLimit names the limit in the pod, which a LimitRange or an autoscaler can have made
// different from that in the workload's template.
func describeMemoryLimit(pod *corev1.Pod, name string) string {
	container, err := Container(&pod.Spec, name)
	switch {
	case err != nil:
		return "its memory limit is unknown"
	case !container.Resources.Limits.Memory().IsZero():
		return "its memory limit is " + container.Resources.Limits.Memory().String()
	case pod.Spec.Resources != nil && !pod.Spec.Resources.Limits.Memory().IsZero():
		return "its pod's memory limit is " + pod.Spec.Resources.Limits.Memory().String()
	}
	return "it has no memory limit"
}

// HasEnded reports whether no container of the pod will run again.
func HasEnded(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodFailed || pod.Status.Phase == corev1.PodSucceeded
}

// Started returns when the container was started or, if it is not running, when its pod was created.
func Started(pod *corev1.Pod, container string) time.Time {
	running := containerStatus(pod, container).State.Running
	if running != nil && !running.StartedAt.IsZero() {
		return running.StartedAt.Time
	}
	return pod.CreationTimestamp.Time
}

// hasLostNode reports whether the pod is not ready although all its containers are. When a node is
// lost, only the pod's Ready condition changes, and the statuses of its containers do not.
func hasLostNode(pod *corev1.Pod) bool {
	if len(pod.Spec.ReadinessGates) > 0 {
		return false // A readiness gate may be the reason why the pod is not ready.
	}
	for _, container := range Running(&pod.Spec) {
		if !containerStatus(pod, container.Name).Ready {
			return false
		}
	}
	return unmetConditionReason(pod, corev1.PodReady) != ""
}

// isStarting reports whether a container is waiting although nothing has failed.
func isStarting(waiting *corev1.ContainerStateWaiting) bool {
	return waiting.Reason == "ContainerCreating" || waiting.Reason == "PodInitializing"
}

// lastTermination returns how the container's latest finished run ended, or nil if no run has ended.
func lastTermination(status corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
}

// containerStatus returns the status of a container, which is zero if no kubelet has reported it.
func containerStatus(pod *corev1.Pod, container string) corev1.ContainerStatus {
	for _, status := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses) {
		if status.Name == container {
			return status
		}
	}
	return corev1.ContainerStatus{}
}

// unmetConditionReason returns why a condition of the pod is not true. It returns "" if the condition
// is true, or if the pod does not have it.
func unmetConditionReason(pod *corev1.Pod, conditionType corev1.PodConditionType) string {
	for _, condition := range pod.Status.Conditions {
		if condition.Type == conditionType && condition.Status != corev1.ConditionTrue {
			return cmp.Or(condition.Reason, "not "+string(conditionType))
		}
	}
	return ""
}
