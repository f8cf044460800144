package workload

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// Rollout is the replacement of a workload's pods after a change of its template. The zero value is a finished one.
type Rollout struct {
	// Cause is a sentence about what it waits for.
	Cause string
	// Stalled means that it has failed, or has waited for too long.
	Stalled bool
}

// timeToStart is how long a new pod may be unready, without having failed, before its rollout counts as stalled.
const timeToStart = 5 * time.Minute

// progress is what the controller of a workload reports about its rollout.
type progress struct {
	// observed means that the report is about the present template.
	observed, hasOldPods bool
	// failure is why the controller of a Deployment cannot create a pod or has given up, else "".
	failure string
}

func (w *Workload) withProgress(observedGeneration int64, pods, updatedPods int32, conditions ...appsv1.DeploymentCondition) *Workload {
	w.progress = progress{observed: observedGeneration > 0 && observedGeneration >= w.meta.Generation, hasOldPods: pods > updatedPods}
	for _, c := range conditions {
		if c.Type == appsv1.DeploymentReplicaFailure && c.Status == corev1.ConditionTrue {
			w.progress.failure = c.Message
		} else if c.Type == appsv1.DeploymentProgressing && c.Status == corev1.ConditionFalse {
			w.progress.failure = cmp.Or(w.progress.failure, c.Message)
		}
	}
	return w
}

// FailureOf returns why the controller of a Deployment cannot create a pod or has given up, or "".
func FailureOf(w *Workload) string { return w.progress.failure }

// Rollout returns the rollout of a workload that has these pods, and its sidecar in the container with that name.
func (w *Workload) Rollout(pods []*corev1.Pod, container string, now time.Time) Rollout {
	pods = slices.DeleteFunc(slices.Clone(pods), func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil || HasEnded(pod) })
	hasOtherImage := func(pod *corev1.Pod) bool { return imageOf(pod, container) != imageOf(w.Pod, container) }
	// The controller knows better than the images, which an admission webhook may change in every pod.
	unfinished, failure := w.progress.hasOldPods, w.progress.failure
	if !w.progress.observed {
		unfinished, failure = slices.ContainsFunc(pods, hasOtherImage), ""
	}
	if !unfinished {
		return Rollout{}
	}
	if updated := slices.DeleteFunc(slices.Clone(pods), hasOtherImage); len(updated) > 0 {
		pods = updated
	} else if !w.progress.observed {
		pods = nil // All of them are old, so their trouble is not that of the rollout.
	}
	if len(pods) > 0 {
		newest := slices.MaxFunc(pods, func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
		failure = cmp.Or(startFailure(newest, container, now), failure)
	}
	if failure == "" {
		return Rollout{Cause: fmt.Sprintf("the rollout of %s has not replaced all old pods yet", w)}
	}
	return Rollout{Stalled: true, Cause: fmt.Sprintf("the rollout of %s is stalled, so old pods stay: %s", w, failure)}
}

// startFailure returns why a new pod does not become ready, "" if it is or still may. Any container holds up a rollout,
// also one that provisioning does not need.
func startFailure(pod *corev1.Pod, container string, now time.Time) string {
	for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if waiting := status.State.Waiting; waiting != nil && !isStarting(waiting) {
			return stopped(PodDown, pod, status).Cause
		}
	}
	if now.Sub(pod.CreationTimestamp.Time) < timeToStart {
		return ""
	}
	return FaultOf(pod, container, "").Cause
}

func imageOf(pod *corev1.Pod, container string) string {
	if c, err := Container(&pod.Spec, container); err == nil {
		return c.Image
	}
	return ""
}
