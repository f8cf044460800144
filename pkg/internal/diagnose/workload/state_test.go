package workload_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/workload"
)

func TestStateOf(t *testing.T) {
	t.Parallel()
	const (
		others  = `{name: driver, ready: true}, {name: csi-resizer, ready: true}`
		unready = `conditions: [{type: Ready, status: "False"}], `
	)
	with := func(own, others string) string { return `containerStatuses: [{name: c, ` + own + `}, ` + others + `]` }
	var pods []corev1.Pod
	for _, tc := range []struct {
		status string
		want   workload.Stage
		reason string
	}{
		{`phase: Failed, reason: Evicted, ` + with(`ready: true`, others), workload.Ended, "Evicted"},
		{``, workload.NotStarted, "Pending"},
		{`conditions: [{type: PodScheduled, status: "False", reason: Unschedulable}]`, workload.NotStarted, "Unschedulable"},
		{with(`state: {waiting: {reason: ImagePullBackOff}}`, others), workload.NotStarted, "ImagePullBackOff; see the events"},
		{with(`restartCount: 3, state: {waiting: {reason: CrashLoopBackOff}}`, others), workload.NotReady, "previous log"},
		{with(`ready: false`, others), workload.NotReady, "read its log"},
		{unready + with(`ready: true`, others), workload.NotReady, "does not report"},
		{unready + with(`ready: true`, `{name: driver}`), workload.DriverNotReady, "container driver"},
		{unready + with(`ready: true`, `{name: driver, ready: true}, {name: csi-resizer}`), workload.Ready, ""},
		{with(`ready: true`, others), workload.Ready, ""},
	} {
		var pod corev1.Pod
		text := `{spec: {containers: [{name: c}, {name: driver}, {name: csi-resizer}]}, status: {` + tc.status + `}}`
		if err := yaml.UnmarshalStrict([]byte(text), &pod); err != nil {
			t.Fatal(err)
		}
		if got := workload.StateOf(&pod, "c"); got.Stage != tc.want || !strings.Contains(got.Reason, tc.reason) {
			t.Errorf("%s: %+v, want stage %d and %q", tc.status, got, tc.want, tc.reason)
		}
		pods = append(pods, pod)
		if best := workload.Best(pods, "c"); best.Stage != tc.want {
			t.Errorf("%s: the best is %+v, want stage %d", tc.status, best, tc.want)
		}
	}
}
