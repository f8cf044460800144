package explain

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestWrongClaimNameInSeveralPods(t *testing.T) {
	t.Parallel()
	const hint = "no pod uses the PVC.*pod next is waiting for PVC dta, which does not exist"
	typo := func(s *scene) { s.pod.Spec.Volumes = volumesOf("dta") }
	failed := func(s *scene) { s.pod.Status.Phase = corev1.PodFailed }
	successor := func(s *scene) { unschedule(s.addPod("next", "", "dta")) }
	expectAnswers(t, map[string]trouble{
		"the first has finished":   {steps: steps{awaitingPod, typo, failed, successor}, explains: hint},
		"the first is Terminating": {steps: steps{awaitingPod, typo, podDeleted(0, 0), successor}, explains: hint},
		"all have finished":        {steps: steps{awaitingPod, typo, failed}, explains: "no pod uses the PVC", neverSays: "dta"},
	})
}
