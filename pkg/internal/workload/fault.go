package workload

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// FaultKind is what keeps the sidecar of a pod from working.
type FaultKind int

// The kinds of faults.
const (
	NoFault FaultKind = iota
	// Unreported: the pod has a node, but no kubelet has reported on it.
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

// FaultOf returns the fault of the pod whose sidecar is in the container with that name. socket is the sidecar's
// --csi-address, "" if unknown.
func FaultOf(pod *corev1.Pod, container, socket string) Fault {
	own, name := statusOf(pod, container), "pod "+pod.Name
	switch {
	case pod.DeletionTimestamp != nil:
		return Fault{Kind: PodDown, Cause: name + " is being deleted"}
	case HasEnded(pod):
		return Fault{Kind: PodDown, Cause: name + " has ended: " + cmp.Or(pod.Status.Reason, string(pod.Status.Phase))}
	case own.Name == "" && pod.Spec.NodeName == "":
		return Fault{Kind: PodDown, Cause: name + " is not scheduled: " + cmp.Or(unmet(pod, corev1.PodScheduled), "Pending")}
	case own.Name == "":
		return Fault{Kind: Unreported, Cause: "no kubelet has reported on " + name}
	}
	if fault := driverFault(pod, container, socket); fault.Kind != NoFault {
		return fault
	}
	switch {
	case own.Ready && hasLostNode(pod):
		return Fault{Kind: PodDown, Cause: "node " + pod.Spec.NodeName + " of " + name + " has stopped reporting"}
	case own.Ready:
		return Fault{}
	case own.State.Running != nil:
		return unready(SidecarUnready, pod, container)
	}
	fault := stopped(SidecarDown, pod, own)
	if ended := cmp.Or(own.State.Terminated, own.LastTerminationState.Terminated); ended != nil && ended.Message != "" {
		lines := strings.Split(strings.TrimSpace(ended.Message), "\n")
		fault.Cause += ": " + lines[len(lines)-1] // not for the driver, whose log may have secrets
	}
	return fault
}

// HasEnded reports whether no container of the pod will run again.
func HasEnded(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodFailed || pod.Status.Phase == corev1.PodSucceeded
}

// Started returns when the container was started, or else when its pod was created.
func Started(pod *corev1.Pod, container string) time.Time {
	if running := statusOf(pod, container).State.Running; running != nil && !running.StartedAt.IsZero() {
		return running.StartedAt.Time
	}
	return pod.CreationTimestamp.Time
}

// hasLostNode reports whether the pod is not ready although all its containers are. When a node is lost, only the
// condition of the pod changes.
func hasLostNode(pod *corev1.Pod) bool {
	isUnready := func(c corev1.Container) bool { return !statusOf(pod, c.Name).Ready }
	explained := len(pod.Spec.ReadinessGates) > 0 || slices.ContainsFunc(Running(&pod.Spec), isUnready)
	return !explained && unmet(pod, corev1.PodReady) != ""
}

// driverFault returns the fault of the first container that may be the driver.
func driverFault(pod *corev1.Pod, container, socket string) Fault {
	sidecar, err := Container(&pod.Spec, container)
	if err != nil {
		return Fault{}
	}
	provisioners := Sidecars(&pod.Spec)
	for _, c := range Running(&pod.Spec) {
		provisions := slices.ContainsFunc(provisioners, func(p *corev1.Container) bool { return p.Name == c.Name })
		switch status := statusOf(pod, c.Name); {
		case status.Name == "", status.Ready, provisions, !mayServe(&c, sidecar, socket):
		case status.State.Running != nil:
			return unready(DriverUnready, pod, c.Name)
		case status.State.Waiting != nil && isStarting(status.State.Waiting):
			return Fault{Kind: PodDown, Cause: fmt.Sprintf("pod %s has not started (%s)", pod.Name, status.State.Waiting.Reason)}
		default:
			return stopped(DriverDown, pod, status)
		}
	}
	return Fault{}
}

// isStarting reports whether a container waits although nothing has failed.
func isStarting(waiting *corev1.ContainerStateWaiting) bool {
	return waiting.Reason == "ContainerCreating" || waiting.Reason == "PodInitializing"
}

// otherSidecar matches the names and images of containers that have the socket, and that provisioning does not depend on.
var otherSidecar = regexp.MustCompile(`attacher|resizer|snapshotter|registrar|liveness|health-monitor|rbac-proxy`)

// mayServe reports whether c may be the driver of the sidecar: it is no other sidecar, and has the volume of the socket.
func mayServe(c, sidecar *corev1.Container, socket string) bool {
	if c.Name == sidecar.Name || otherSidecar.MatchString(c.Name+" "+path.Base(c.Image)) {
		return false
	}
	mounts := SocketMounts(sidecar, socket)
	if len(mounts) == 0 { // Any volume may have the socket, except that of the token, which all containers have.
		mounts = slices.DeleteFunc(slices.Clone(sidecar.VolumeMounts), IsToken)
	}
	return len(mounts) == 0 || slices.ContainsFunc(c.VolumeMounts, func(theirs corev1.VolumeMount) bool {
		return slices.ContainsFunc(mounts, func(ours corev1.VolumeMount) bool { return ours.Name == theirs.Name })
	})
}

// IsToken reports whether a mount has the token of the service account.
func IsToken(mount corev1.VolumeMount) bool { return strings.Contains(mount.MountPath, "/run/secrets") }

// SocketMounts returns the mounts of the container that contain the socket with that address.
func SocketMounts(c *corev1.Container, address string) []corev1.VolumeMount {
	return MountsOf(c, strings.TrimPrefix(address, "unix:"))
}

// MountsOf returns the mounts of the container that contain the file.
func MountsOf(c *corev1.Container, file string) []corev1.VolumeMount {
	dir := func(name string) string { // In most images /var/run is a link to /run.
		return strings.TrimPrefix(strings.TrimSuffix(path.Clean(name), "/")+"/", "/var")
	}
	return slices.DeleteFunc(slices.Clone(c.VolumeMounts), func(mount corev1.VolumeMount) bool {
		return !strings.HasPrefix(dir(file), dir("/"+mount.MountPath))
	})
}

func unready(kind FaultKind, pod *corev1.Pod, container string) Fault {
	return Fault{Kind: kind, Container: container, Cause: fmt.Sprintf("container %s of pod %s is running but not ready", container, pod.Name)}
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
	fault.Cause = fmt.Sprintf("container %s of pod %s is not running (%s)", status.Name, pod.Name, cmp.Or(strings.Join(details, ", "), "not started"))
	return fault
}

// statusOf returns the status of a container, which is zero if no kubelet has reported it.
func statusOf(pod *corev1.Pod, container string) corev1.ContainerStatus {
	for _, status := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses) {
		if status.Name == container {
			return status
		}
	}
	return corev1.ContainerStatus{}
}

// unmet returns the reason of a condition that the pod has and that is not true, else "".
func unmet(pod *corev1.Pod, kind corev1.PodConditionType) string {
	for _, condition := range pod.Status.Conditions {
		if condition.Type == kind && condition.Status != corev1.ConditionTrue {
			return cmp.Or(condition.Reason, "not "+string(kind))
		}
	}
	return ""
}
