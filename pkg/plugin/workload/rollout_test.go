package workload

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

func TestRollout(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_000_000, 0)
	spec := func(image string) corev1.PodSpec {
		return corev1.PodSpec{NodeName: "n", Containers: []corev1.Container{{Name: "sidecar", Image: image}}}
	}
	// pod returns one whose sidecar waits for that reason, or is ready.
	pod := func(image string, age time.Duration, waiting string) *corev1.Pod {
		status := corev1.ContainerStatus{Name: "sidecar", Ready: waiting == ""}
		if waiting != "" {
			status.State.Waiting = &corev1.ContainerStateWaiting{Reason: waiting}
		}
		return &corev1.Pod{
			Name: image, CreationTimestamp: metav1.NewTime(now.Add(-age)),
			Spec: spec(image), Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{status}},
		}
	}
	old := pod("old", time.Hour, "")
	begun := appsv1.DeploymentStatus{ObservedGeneration: 2, Replicas: 2, UpdatedReplicas: 1}
	done := appsv1.DeploymentStatus{ObservedGeneration: 2, Replicas: 1, UpdatedReplicas: 1}
	refused := appsv1.DeploymentStatus{ObservedGeneration: 2, Replicas: 1, Conditions: []appsv1.DeploymentCondition{
		{Type: appsv1.DeploymentReplicaFailure, Status: corev1.ConditionTrue, Message: "exceeded quota"},
		{Type: appsv1.DeploymentProgressing, Status: corev1.ConditionFalse, Message: "timed out"},
	}}
	const unfinished = "has not replaced"
	for name, tc := range map[string]struct {
		status  appsv1.DeploymentStatus
		pods    []*corev1.Pod
		stalled bool
		cause   string
	}{
		"finished":                        {status: done, pods: []*corev1.Pod{pod("new", 0, "")}},
		"a webhook has changed the image": {status: done, pods: []*corev1.Pod{pod("mirror/new", time.Hour, "")}},
		"a crash after the rollout":       {status: done, pods: []*corev1.Pod{pod("new", 0, "CrashLoopBackOff")}},
		"not observed yet":                {pods: []*corev1.Pod{pod("old", time.Hour, "CrashLoopBackOff")}, cause: unfinished},
		"the new pod starts":              {status: begun, pods: []*corev1.Pod{old, pod("new", 0, "ContainerCreating")}, cause: unfinished},
		"it starts for too long": {
			status: begun, pods: []*corev1.Pod{old, pod("new", timeToStart, "ContainerCreating")}, stalled: true, cause: "ContainerCreating",
		},
		"its image is missing": {
			status: begun, pods: []*corev1.Pod{old, pod("new", 0, "ImagePullBackOff")}, stalled: true, cause: "pod new is not running (ImagePullBackOff)",
		},
		"its image is missing, and no controller reports": {
			pods: []*corev1.Pod{pod("old", 0, ""), pod("new", 0, "ErrImagePull")}, stalled: true, cause: "ErrImagePull",
		},
		"no new pod can be created": {status: refused, pods: []*corev1.Pod{old}, stalled: true, cause: "exceeded quota"},
	} {
		w := Of(&appsv1.Deployment{
			Generation: 2, Status: tc.status,
			Spec: appsv1.DeploymentSpec{Template: corev1.PodTemplateSpec{Spec: spec("new")}},
		})
		got := w.Rollout(tc.pods, "sidecar", now)
		if got.Stalled != tc.stalled || (got.Cause == "") != (tc.cause == "") || !strings.Contains(got.Cause, tc.cause) {
			t.Errorf("%s: %+v, want stalled %t with %q", name, got, tc.stalled, tc.cause)
		}
	}
}

func TestStalledRolloutNamesTheMemoryLimit(t *testing.T) {
	t.Parallel()
	const killed = `name: c, lastState: {terminated: {reason: OOMKilled, exitCode: 137}}, `
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	for state, want := range map[string]bool{
		`waiting: {reason: CrashLoopBackOff}`:          true,
		`running: {startedAt: "2030-01-01T11:59:00Z"}`: true,
		`running: {startedAt: "2030-01-01T11:00:00Z"}`: false,
	} {
		var pod corev1.Pod
		manifest := `{spec: {containers: [{name: c, image: new, resources: {limits: {memory: 64Mi}}}]},
			status: {containerStatuses: [{` + killed + `state: {` + state + `}}]}}`
		if err := yaml.UnmarshalStrict([]byte(manifest), &pod); err != nil {
			t.Fatal(err)
		}
		oldPod := &corev1.Pod{}

		cause := Of(&pod).Rollout([]*corev1.Pod{oldPod, &pod}, "c", now).Cause
		if strings.Contains(cause, "its memory limit is 64Mi") != want {
			t.Errorf("%s: %q", state, cause)
		}
	}
}
