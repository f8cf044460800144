package workload

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
)

// Stage is how far the sidecar of a pod has come. Later stages are greater.
type Stage int

const (
	// Ended means that the pod has ended or is being deleted.
	Ended Stage = iota
	// NotStarted means that the container has never run.
	NotStarted
	// NotReady means that it has started and is not ready, or that its node has stopped to report.
	NotReady
	// DriverNotReady means that it is ready, but a container that may be the driver is not. Without a readiness probe, a
	// sidecar is ready while it waits for its driver.
	DriverNotReady
	// Ready means that the sidecar and the driver are ready.
	Ready
)

// State is what the status of a pod says about its sidecar.
type State struct {
	Stage Stage
	// Reason names the pod, and says where to look. It is empty for Ready.
	Reason string
	// Since is when a Ready sidecar was started; zero if that is not known.
	Since time.Time
}

// Best returns the state of the pod that has come furthest. Without pods it is Ended.
func Best(pods []corev1.Pod, container string) State {
	best := State{Stage: Ended, Reason: "there is no pod"}
	for i := range pods {
		if state := StateOf(&pods[i], container); i == 0 || state.Stage > best.Stage {
			best = state
		}
	}
	return best
}

// StateOf returns the state of the sidecar in the container with that name.
func StateOf(pod *corev1.Pod, container string) State {
	own, name := statusOf(pod, container), "pod "+pod.Name
	events := "; see the events of " + name
	switch {
	case pod.DeletionTimestamp != nil:
		return State{Stage: Ended, Reason: name + " is being deleted"}
	case pod.Status.Phase == corev1.PodFailed || pod.Status.Phase == corev1.PodSucceeded:
		return State{Stage: Ended, Reason: name + " has ended: " + cmp.Or(pod.Status.Reason, string(pod.Status.Phase))}
	case own.Name == "":
		return State{Stage: NotStarted, Reason: cmp.Or(unmet(pod, corev1.PodScheduled), "Pending") + events}
	case own.State.Waiting != nil && own.RestartCount == 0 && own.LastTerminationState.Terminated == nil:
		return State{Stage: NotStarted, Reason: own.State.Waiting.Reason + events}
	case own.State.Waiting != nil:
		return State{Stage: NotReady, Reason: own.State.Waiting.Reason + "; read its previous log in " + name}
	case !own.Ready:
		return State{Stage: NotReady, Reason: "read its log in " + name + ", or run check there"}
	}
	return stateBeside(pod, &own)
}

// stateBeside returns the state of a sidecar whose own container is ready.
func stateBeside(pod *corev1.Pod, own *corev1.ContainerStatus) State {
	allReady := true
	for _, c := range Running(&pod.Spec) {
		if statusOf(pod, c.Name).Ready {
			continue
		}
		if !otherSidecar.MatchString(c.Name + " " + path.Base(c.Image)) {
			reason := "container " + c.Name + ", which may be the driver, is not ready; read its log in pod " + pod.Name
			return State{Stage: DriverNotReady, Reason: reason}
		}
		allReady = false
	}
	// When a node is lost, only this condition changes.
	if allReady && len(pod.Spec.ReadinessGates) == 0 && unmet(pod, corev1.PodReady) != "" {
		return State{Stage: NotReady, Reason: "node " + pod.Spec.NodeName + " of pod " + pod.Name + " does not report"}
	}
	state := State{Stage: Ready}
	if running := own.State.Running; running != nil {
		state.Since = running.StartedAt.Time
	}
	return state
}

// otherSidecar matches the names and images of containers that provisioning does not depend on.
var otherSidecar = regexp.MustCompile(`attacher|resizer|snapshotter|registrar|liveness|health-monitor|rbac-proxy`)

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

// Holds reports whether the holderIdentity of a lease is that of a process in the pod.
func Holds(pod *corev1.Pod, identity string) bool {
	holder, _, _ := strings.Cut(identity, "_")
	is := func(name string) bool { return holder != "" && election.LeaseName(holder) == election.LeaseName(name) }
	return is(pod.Name) || pod.Spec.HostNetwork && is(pod.Spec.NodeName) // external-provisioner uses the hostname
}
