package e2e

import (
	"context"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/collector"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestOddTraceVariablesDoNotStopProvisioning(t *testing.T) {
	t.Parallel()
	for variable, wantLog := range map[string]string{
		"OTEL_TRACES_SAMPLER=xray":            "OTEL_TRACES_SAMPLER must be",
		"OTEL_RESOURCE_ATTRIBUTES=no-value":   "read OTEL_RESOURCE_ATTRIBUTES",
		"OTEL_BSP_MAX_QUEUE_SIZE=99999999999": "OTEL_BSP_*",
	} {
		t.Run(variable, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			o := w.Options("--otlp-endpoint=" + collector.Serve(t).Address())
			o.Env = []string{variable}
			sidecar.Start(t, o).Says(t, wantLog, await.Patience)
			w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
			w.Bound(t, "data")
		})
	}
}

func TestCapacityAPIIsNotServed(t *testing.T) {
	t.Parallel()
	c := cluster.StartForTest(t, cluster.Options{
		APIServerArgs: []string{"--runtime-config=storage.k8s.io/v1/csistoragecapacities=false"},
	})
	w := sidecar.NewWorld(t, c, memdriver.Config{})
	o := w.Options("--enable-capacity", "--capacity-ownerref-level=-1")
	o.Env = []string{"NAMESPACE=" + w.Namespace}
	process := sidecar.Start(t, o)
	process.Says(t, "does not serve csistoragecapacities", await.Patience)
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	w.Bound(t, "data")
	stopCleanly(t, process)
}

func TestRefusedGetCapacityIsToldOnTheClass(t *testing.T) {
	t.Parallel()
	s := zonalEnvironment(t)
	s.createZones("a", "b")
	class := s.Class(t, fixture.Class("c").WaitForFirstConsumer())
	s.Driver.Add(memdriver.Rule{Method: "GetCapacity", Code: codes.InvalidArgument, Message: "no such pool"})
	o := s.Options("--enable-capacity", "--capacity-ownerref-level=-1")
	o.Env = []string{"NAMESPACE=" + s.Namespace}
	process := sidecar.Start(t, o)
	await.Eventually(t, "both zones are asked twice", func(context.Context) (bool, error) {
		return len(s.Driver.Calls("GetCapacity")) >= 4, nil
	})
	stopCleanly(t, process) // it writes its pending events
	events, err := s.Client.CoreV1().Events("").List(t.Context(), metav1.ListOptions{
		FieldSelector: "type=Warning,involvedObject.kind=StorageClass,involvedObject.name=" + class,
	})
	if err != nil || len(events.Items) != 1 || events.Items[0].Count != 1 || !strings.Contains(events.Items[0].Message, "no such pool") {
		t.Errorf("want one Warning with the driver's words, got %v, %v", events, err)
	}
}

// The kubelet puts the address of the pod into --http-endpoint=$(POD_IP):8090 without brackets.
func TestHTTPEndpointWithAnIPv6Address(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skipf("this machine has no IPv6 (%v): run `make test-e2e` on one that has", err)
	}
	_ = listener.Close()
	process := sidecar.Start(t, newWorld(t).Options("--http-endpoint=::1:0"))
	process.MustBeReady(t)
	process.Says(t, `address="[::1]:`, await.Patience)
}

func TestGRPCLogsNothing(t *testing.T) {
	t.Parallel()
	o := newWorld(t).Options()
	o.Env = []string{"GRPC_GO_LOG_SEVERITY_LEVEL=info", "GRPC_GO_LOG_VERBOSITY_LEVEL=99"}
	process := sidecar.Start(t, o)
	process.MustBeReady(t)
	if strings.Contains(process.Log(), "[core]") {
		t.Error("the log has lines of gRPC")
	}
}
