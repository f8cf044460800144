package check

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// OpenShift's drivers listen on loopback, and serve their metrics through kube-rbac-proxy.
func TestEndpointBehindAProxy(t *testing.T) {
	t.Parallel()
	get := func(host string, port int32) *corev1.Probe {
		return &corev1.Probe{HTTPGet: &corev1.HTTPGetAction{Host: host, Port: intstr.FromInt32(port)}}
	}
	connect := func(host string, port int32) *corev1.Probe {
		return &corev1.Probe{TCPSocket: &corev1.TCPSocketAction{Host: host, Port: intstr.FromInt32(port)}}
	}
	proxy := corev1.Container{Name: "proxy", Args: []string{"--secure-listen-address=0.0.0.0:9202", "--upstream=http://127.0.0.1:8202/"}}
	driverProxy := corev1.Container{Name: "driver-proxy", Args: []string{"--upstream", "http://localhost:8201"}}
	listeningDriver := corev1.Container{Name: "driver", Args: []string{"--http-endpoint=localhost:8201"}}
	exec := &corev1.Probe{Exec: &corev1.ExecAction{Command: []string{"/shared/ready"}}}

	const loopback = "localhost:8202"
	correct, unreachable := Check{Result: OK}, Check{Result: Failed, Message: "the kubelet cannot reach"}
	for name, tc := range map[string]struct {
		endpoint            string
		readiness, liveness *corev1.Probe
		hostNetwork         bool
		others              []corev1.Container // the proxy if nil
		want                Check              // Message is a part of it
	}{
		"no probe":                    {endpoint: loopback, want: correct},
		"no probe, on all addresses":  {endpoint: ":8202", want: Check{Result: Warning, Message: "has no readinessProbe"}},
		"no probe, on the pod's IP":   {endpoint: "10.0.0.7:8202", want: Check{Result: Warning, Message: "has no readinessProbe"}},
		"a readiness probe":           {endpoint: loopback, readiness: get("", 8202), want: unreachable},
		"a liveness probe":            {endpoint: "127.0.0.1:8202", liveness: get("", 8202), want: unreachable},
		"a TCP probe":                 {endpoint: "[::1]:8202", readiness: connect("", 8202), want: unreachable},
		"the node's loopback":         {endpoint: loopback, readiness: get("127.0.0.1", 8202), want: unreachable},
		"hostNetwork, without a host": {endpoint: loopback, readiness: get("", 8202), hostNetwork: true, want: unreachable},
		"hostNetwork, with a host":    {endpoint: loopback, readiness: get("127.0.0.1", 8202), liveness: connect("localhost", 8202), hostNetwork: true, want: correct},
		"an exec probe":               {endpoint: loopback, readiness: exec, want: correct},
		"a probe through the proxy":   {endpoint: loopback, readiness: get("", 9202), liveness: connect("", 9202), want: correct},
		"a probe of a port of nobody": {endpoint: loopback, readiness: get("", 8080), want: Check{Result: Failed, Message: "does not listen: remove the probe"}},
		"a probe, on all addresses":   {endpoint: "0.0.0.0:8202", readiness: get("", 8202), want: correct},
		"a proxy that is cut off":     {endpoint: ":9811", readiness: exec, want: Check{Result: Warning, Message: "container proxy forwards to port 8202"}},
		"the proxy of the driver":     {endpoint: ":9811", readiness: exec, others: []corev1.Container{listeningDriver, driverProxy}, want: correct},
		"a second proxy":              {endpoint: loopback, others: []corev1.Container{driverProxy, proxy}, want: correct},
		"a proxy, but no HTTP server": {readiness: exec, want: correct},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			opts, flags := options.New(options.Environment{}), pflag.NewFlagSet("", pflag.ContinueOnError)
			opts.AddFlags(flags)
			if err := flags.Set("http-endpoint", tc.endpoint); err != nil {
				t.Fatal(err)
			}
			if tc.others == nil {
				tc.others = []corev1.Container{proxy}
			}
			sidecar := corev1.Container{Name: "csi-provisioner", ReadinessProbe: tc.readiness, LivenessProbe: tc.liveness}
			spec := corev1.PodSpec{HostNetwork: tc.hostNetwork, Containers: append(tc.others, sidecar)}

			var r Report
			r.checkPodSpec(settingsOf(opts, driver.Identity{}), ClusterFacts{}, "pod p", &spec, &sidecar)
			if len(r.Checks) != 1 || r.Checks[0].Result != tc.want.Result || !strings.Contains(r.Checks[0].Message, tc.want.Message) {
				t.Errorf("got %v, want %v", r.Checks, tc.want)
			}
		})
	}
}
