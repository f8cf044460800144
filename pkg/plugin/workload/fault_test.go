package workload_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

func TestFaultOf(t *testing.T) {
	t.Parallel()
	const (
		spec = `spec: {nodeName: node, containers: [
			{name: c, volumeMounts: [{name: socket, mountPath: /csi}, {name: logs, mountPath: /logs}]},
			{name: driver, volumeMounts: [{name: socket, mountPath: /run}]},
			{name: csi-resizer, volumeMounts: [{name: socket, mountPath: /csi}]},
			{name: shipper, volumeMounts: [{name: logs, mountPath: /logs}]}]}`
		unready = `conditions: [{type: Ready, status: "False"}], `
		runs    = `state: {running: {}}`
	)
	// with returns the statuses of ready containers, except for one.
	with := func(container, status string) string {
		all := `containerStatuses: [{name: c, ready: true}, {name: driver, ready: true}, {name: csi-resizer, ready: true}, {name: shipper, ready: true}]`
		return strings.Replace(all, "name: "+container+", ready: true", "name: "+container+", "+status, 1)
	}
	for _, tc := range []struct {
		status string
		want   workload.FaultKind
		cause  string
	}{
		{`phase: Failed, reason: Evicted, ` + with("", ""), workload.PodDown, "Evicted"},
		{``, workload.Unreported, "no kubelet"},
		{with("c", `state: {waiting: {reason: ImagePullBackOff}}`), workload.SidecarDown, "ImagePullBackOff"},
		{with("c", runs), workload.SidecarUnready, "container c"},
		{unready + with("", ""), workload.PodDown, "has stopped reporting"},
		{unready + with("driver", runs), workload.DriverUnready, "container driver"},
		{unready + with("driver", `state: {waiting: {reason: CrashLoopBackOff}}`), workload.DriverDown, "CrashLoopBackOff"},
		{unready + with("csi-resizer", runs), workload.NoFault, ""},
		{unready + with("shipper", runs), workload.NoFault, ""},
		{with("", ""), workload.NoFault, ""},
	} {
		var pod corev1.Pod
		if err := yaml.UnmarshalStrict([]byte(`{`+spec+`, status: {`+tc.status+`}}`), &pod); err != nil {
			t.Fatal(err)
		}
		if got := workload.FaultOf(&pod, "c", "unix:///csi/csi.sock"); got.Kind != tc.want || !strings.Contains(got.Cause, tc.cause) {
			t.Errorf("%s: %+v, want kind %d and %q", tc.status, got, tc.want, tc.cause)
		}
	}
}
