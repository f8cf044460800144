package waits

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
)

func containerStatuses(pod *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
}

func hasRunningContainer(pod *corev1.Pod) bool {
	return slices.ContainsFunc(containerStatuses(pod), func(s corev1.ContainerStatus) bool { return s.State.Running != nil })
}

// followsMount reports whether a container gets this reason only after the volumes are mounted. The
// others are those of a new pod, and of a pod whose node has rebooted.
func followsMount(reason string) bool {
	return !slices.Contains([]string{"ContainerCreating", "PodInitializing", "Unknown", "ContainerStatusUnknown"}, reason)
}

// mountedAt reports whether the pod's status shows that the kubelet has got past its volumes. The
// time is that of the latest start of a container that has exited, or zero if the status has none.
func mountedAt(pod *corev1.Pod) (at time.Time, isMounted bool) {
	sandbox := podCondition(pod, corev1.PodReadyToStartContainers).Status
	isMounted = sandbox == corev1.ConditionTrue && awaitsStart(pod)
	starts := []time.Time{{}}
	for _, status := range containerStatuses(pod) {
		switch state := status.State; {
		case state.Running != nil:
			isMounted = true
		case state.Waiting != nil && state.Waiting.Reason != "" && followsMount(state.Waiting.Reason):
			isMounted = true
		case state.Terminated != nil && followsMount(state.Terminated.Reason) && sandbox != corev1.ConditionFalse:
			// An init container that completed before a reboot proves nothing.
			isMounted = isMounted || state.Terminated.ExitCode != 0 || awaitsStart(pod)
		}
		if exit := lastExit(status); exit != nil {
			starts = append(starts, exit.StartedAt.Time)
		}
	}
	return slices.MaxFunc(starts, time.Time.Compare), isMounted
}

func lastExit(status corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
}

// containerState describes the first container that holds up the pod, and points to its log if it
// has run. Both results may be empty.
func containerState(pod *corev1.Pod) (state, logs string) {
	for _, status := range containerStatuses(pod) {
		name := "container " + status.Name
		command := fmt.Sprintf("kubectl logs -n %s %s -c %s", pod.Namespace, pod.Name, status.Name)
		exit := lastExit(status)
		switch s := status.State; {
		case s.Waiting != nil && s.Waiting.Reason == "CrashLoopBackOff":
			state = name + " is in CrashLoopBackOff"
			command += " --previous"
		case s.Waiting != nil && s.Waiting.Reason != "" && followsMount(s.Waiting.Reason):
			return Quote(clauses(name+" is in "+s.Waiting.Reason, s.Waiting.Message)), ""
		case s.Terminated != nil && s.Terminated.ExitCode != 0:
			state = name + " has failed"
		case s.Running != nil && !status.Ready:
			state = name + " is running"
			exit = nil // It may be weeks old.
		default:
			continue
		}

		if exit != nil {
			state += " (" + Quote(clauses(fmt.Sprint("exit code ", exit.ExitCode), exit.Reason, exit.Message)) + ")"
		}
		return state, "to read its log, run " + hint.Command(command)
	}
	return "", ""
}
