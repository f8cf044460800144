package workload

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// Rollout is the replacement of a workload's pods after a change of its template. The zero value
// means that no rollout is in progress.
type Rollout struct {
	// Cause is a sentence that says what the rollout is waiting for.
	Cause string
	// Stalled means that the rollout has failed, or has waited for too long.
	Stalled bool
}

// timeToStart is how long a new pod may be unready, without having failed, before its rollout counts
// as stalled.
const timeToStart = 5 * time.Minute

// Rollout returns the state of the workload's rollout. pods are the workload's pods, and container is
// the name of the sidecar's container.
func (w *Workload) Rollout(pods []*corev1.Pod, container string, now time.Time) Rollout {
	var livePods []*corev1.Pod
	var podsWithNewImage []*corev1.Pod
	for _, pod := range pods {
		if pod.DeletionTimestamp != nil || HasEnded(pod) {
			continue
		}
		livePods = append(livePods, pod)
		if imageOf(pod, container) == imageOf(w.Pod, container) {
			podsWithNewImage = append(podsWithNewImage, pod)
		}
	}

	// The images are compared only until the controller has reported on the present template. Its
	// report is more reliable, because an admission webhook may change the image in every pod.
	hasOldPods := len(podsWithNewImage) < len(livePods)
	controllerFailure := ""
	if w.rollout.isCurrent {
		hasOldPods = w.rollout.hasOldPods
		controllerFailure = w.rollout.failure
	}
	if !hasOldPods {
		return Rollout{}
	}

	// Only the trouble of a new pod is that of the rollout. If the controller reports a rollout but no
	// pod has the template's image, any pod may be new.
	newPods := podsWithNewImage
	if len(newPods) == 0 && w.rollout.isCurrent {
		newPods = livePods
	}

	failure := cmp.Or(newestPodFailure(newPods, container, now), controllerFailure)
	if failure == "" {
		return Rollout{Cause: fmt.Sprintf("the rollout of %s has not replaced all old pods yet", w)}
	}
	return Rollout{
		Cause:   fmt.Sprintf("the rollout of %s is stalled, so old pods stay: %s", w, failure),
		Stalled: true,
	}
}

// newestPodFailure returns why the newest of the pods does not become ready. It returns "" if that
// pod is ready or still has time to start, or if there are no pods.
func newestPodFailure(pods []*corev1.Pod, container string, now time.Time) string {
	if len(pods) == 0 {
		return ""
	}
	pod := slices.MaxFunc(pods, func(a, b *corev1.Pod) int {
		return a.CreationTimestamp.Compare(b.CreationTimestamp.Time)
	})

	// Any container holds up a rollout, even one that provisioning does not need.
	for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if waiting := status.State.Waiting; waiting != nil && !isStarting(waiting) {
			return notRunningFault(PodDown, pod, status).Cause
		}
	}

	if now.Sub(pod.CreationTimestamp.Time) < timeToStart {
		return ""
	}

	fault := FaultOf(pod, container, "")
	if kill := RecentKill(pod, fault.Container, now); kill != "" {
		return fault.Cause + "; " + kill
	}
	return fault.Cause
}

// imageOf returns the image of the pod's container with that name, or "" if there is none.
func imageOf(pod *corev1.Pod, name string) string {
	container, err := Container(&pod.Spec, name)
	if err != nil {
		return ""
	}
	return container.Image
}

// rolloutStatus is what the controller of a workload reports about its rollout.
type rolloutStatus struct {
	// isCurrent means that the report is about the workload's present template.
	isCurrent bool
	// hasOldPods means that some pods were made from an earlier template.
	hasOldPods bool
	// failure says why the controller of a Deployment cannot create a pod or has given up, or is "".
	failure string
}

// FailureOf returns why the controller of a Deployment cannot create a pod or has given up. It
// returns "" if neither is the case, and for other kinds of workloads.
func FailureOf(w *Workload) string {
	return w.rollout.failure
}

func deploymentRolloutStatus(deployment *appsv1.Deployment) rolloutStatus {
	return rolloutStatus{
		isCurrent:  hasObserved(deployment.Status.ObservedGeneration, deployment.Generation),
		hasOldPods: deployment.Status.Replicas > deployment.Status.UpdatedReplicas,
		failure:    deploymentFailure(deployment.Status.Conditions),
	}
}

func statefulSetRolloutStatus(set *appsv1.StatefulSet) rolloutStatus {
	return rolloutStatus{
		isCurrent:  hasObserved(set.Status.ObservedGeneration, set.Generation),
		hasOldPods: set.Status.Replicas > set.Status.UpdatedReplicas,
	}
}

func daemonSetRolloutStatus(set *appsv1.DaemonSet) rolloutStatus {
	return rolloutStatus{
		isCurrent:  hasObserved(set.Status.ObservedGeneration, set.Generation),
		hasOldPods: set.Status.CurrentNumberScheduled > set.Status.UpdatedNumberScheduled,
	}
}

// hasObserved reports whether a controller has written a status for that generation of its object.
func hasObserved(observedGeneration, generation int64) bool {
	return observedGeneration > 0 && observedGeneration >= generation
}

// deploymentFailure returns the message of a Deployment's condition that reports a failure, or "". A
// failure to create a pod takes precedence over a lack of progress, because it is more specific.
func deploymentFailure(conditions []appsv1.DeploymentCondition) string {
	failure := ""
	for _, condition := range conditions {
		switch {
		case condition.Type == appsv1.DeploymentReplicaFailure && condition.Status == corev1.ConditionTrue:
			failure = condition.Message
		case condition.Type == appsv1.DeploymentProgressing && condition.Status == corev1.ConditionFalse:
			failure = cmp.Or(failure, condition.Message)
		}
	}
	return failure
}
