package explain

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// Pod app imitates Tekton's affinity assistant, which lists a PVC only to keep the pods of a
// pipeline on one node.
func TestUnmountedPVCThatAnotherPodMounts(t *testing.T) {
	t.Parallel()
	const (
		conditional = `no container of pod app mounts it, unlike those of pod task\. ` +
			`If pod app is meant to write to this volume, a restart can lose that data\. Copy`
		certain = "no container of pod app mounts it, so this pod writes nothing to the volume"
		pod     = "pod/app -n shop"
	)
	assistant := func(s *scene) { s.pod.Spec.Containers = containerWith("cache") }
	task := func(phase corev1.PodPhase, mountedVolume string) func(*scene) {
		return func(s *scene) {
			s.pod = s.addPod("task", "node-a", "data")
			s.pod.Spec.Containers = containerWith(mountedVolume)
			s.pod.Status.Phase = phase
		}
	}
	succeeded := task(corev1.PodSucceeded, "data")
	running := task(corev1.PodRunning, "data")

	expectAnswers(t, map[string]trouble{
		"it has succeeded":      {steps: steps{assistant, succeeded}, explains: conditional, neverSays: certain, status: StatusIdle},
		"it has failed":         {steps: steps{assistant, task(corev1.PodFailed, "data")}, explains: conditional},
		"it is being deleted":   {steps: steps{assistant, succeeded, podDeleted(0, 0)}, explains: conditional},
		"the pod is named":      {steps: steps{assistant, succeeded}, args: pod, explains: conditional},
		"a tenant":              {steps: steps{assistant, succeeded}, args: pod + " --as=tenant", explains: conditional},
		"it runs beside a pod":  {steps: steps{assistant, running}, args: pod, explains: certain},
		"it runs":               {steps: steps{assistant, running}, neverSays: "no container"},
		"it had no such mount":  {steps: steps{assistant, task(corev1.PodSucceeded, "cache")}, explains: certain, neverSays: "task"},
		"there is no other pod": {steps: steps{assistant}, explains: certain},
	})
}
