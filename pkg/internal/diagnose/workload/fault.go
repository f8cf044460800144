package workload

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// FaultKind is what keeps the sidecar of a pod from working.
type FaultKind int

// The kinds of faults.
const (
	NoFault FaultKind = iota
	// Unreported: no kubelet has reported on the pod.
	Unreported
	// PodDown: the pod is not scheduled or initialized, has ended, or has lost its node.
	PodDown
	// DriverDown and SidecarDown: the container does not run.
	DriverDown
	SidecarDown
	// DriverUnready and SidecarUnready: the container runs, and its readiness probe fails.
	DriverUnready
	SidecarUnready
)

// Fault is the root of the trouble of a pod. A sidecar is not ready while its driver is down, so the driver comes first.
type Fault struct {
	Kind  FaultKind
	Cause string
	// Container has a log that tells more, in its previous run if Crashed; "" if the events of the pod do.
	Container string
	Crashed   bool
}

// FaultOf returns the fault of the pod whose sidecar is in the container with that name.
func FaultOf(pod *corev1.Pod, container string) Fault {
	state, own := StateOf(pod, container), statusOf(pod, container)
	switch {
	case state.Stage == Ready:
		return Fault{}
	case state.Stage == Ended:
		return Fault{Kind: PodDown, Cause: state.Reason}
	case own.Name == "" && unmet(pod, corev1.PodScheduled) != "":
		return Fault{Kind: PodDown, Cause: "pod " + pod.Name + " cannot be scheduled"}
	case own.Name == "":
		return Fault{Kind: Unreported, Cause: "no kubelet has reported on pod " + pod.Name}
	}
	if fault := driverFault(pod, container); fault.Kind != NoFault {
		return fault
	}
	switch {
	case own.State.Running == nil:
		fault := stopped(SidecarDown, pod, own)
		if ended := cmp.Or(own.State.Terminated, own.LastTerminationState.Terminated); ended != nil && ended.Message != "" {
			lines := strings.Split(strings.TrimSpace(ended.Message), "\n")
			fault.Cause += ": " + lines[len(lines)-1] // not for the driver, whose log may have secrets
		}
		return fault
	case !own.Ready:
		return unready(SidecarUnready, pod, container)
	case state.Stage == NotReady:
		return Fault{Kind: PodDown, Cause: state.Reason}
	}
	return Fault{}
}

// driverFault returns the fault of the first container that may be the driver.
func driverFault(pod *corev1.Pod, container string) Fault {
	sidecar, err := Container(&pod.Spec, container)
	if err != nil {
		return Fault{}
	}
	for _, c := range Running(&pod.Spec) {
		switch status := statusOf(pod, c.Name); {
		case status.Name == "", status.Ready, !mayServe(&c, sidecar):
		case status.State.Running != nil:
			return unready(DriverUnready, pod, c.Name)
		case status.State.Waiting != nil && slices.Contains([]string{"ContainerCreating", "PodInitializing"}, status.State.Waiting.Reason):
			return Fault{Kind: PodDown, Cause: fmt.Sprintf("pod %s has not started (%s)", pod.Name, status.State.Waiting.Reason)}
		default:
			return stopped(DriverDown, pod, status)
		}
	}
	return Fault{}
}

// mayServe reports whether c may be the driver of the sidecar: it is no other sidecar, and may share the socket.
func mayServe(c, sidecar *corev1.Container) bool {
	if c.Name == sidecar.Name || otherSidecar.MatchString(c.Name+" "+path.Base(c.Image)) {
		return false
	}
	mounts := slices.DeleteFunc(slices.Clone(sidecar.VolumeMounts), func(m corev1.VolumeMount) bool {
		return strings.Contains(m.MountPath, "/run/secrets") // all containers have the token
	})
	return len(mounts) == 0 || slices.ContainsFunc(c.VolumeMounts, func(theirs corev1.VolumeMount) bool {
		return slices.ContainsFunc(mounts, func(ours corev1.VolumeMount) bool { return ours.Name == theirs.Name })
	})
}

func unready(kind FaultKind, pod *corev1.Pod, container string) Fault {
	return Fault{Kind: kind, Container: container, Cause: fmt.Sprintf("container %s of pod %s runs but is not ready", container, pod.Name)}
}

func stopped(kind FaultKind, pod *corev1.Pod, status corev1.ContainerStatus) Fault {
	fault := Fault{Kind: kind, Crashed: status.State.Terminated == nil && status.LastTerminationState.Terminated != nil}
	var details []string
	if waiting := status.State.Waiting; waiting != nil {
		details = append(details, waiting.Reason)
	}
	if ended := cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated); ended != nil {
		fault.Container = status.Name
		details = append(details, strings.TrimSpace(fmt.Sprintf("%s exit code %d", strings.TrimPrefix(ended.Reason, "Error"), ended.ExitCode)))
	}
	fault.Cause = fmt.Sprintf("container %s of pod %s does not run (%s)", status.Name, pod.Name, cmp.Or(strings.Join(details, ", "), "not started"))
	return fault
}
