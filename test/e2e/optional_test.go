package e2e

import (
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/collector"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

func TestOddTraceVariablesDoNotStopProvisioning(t *testing.T) {
	t.Parallel()
	for variable, wantLog := range map[string]string{
		"OTEL_TRACES_SAMPLER=xray":          "OTEL_TRACES_SAMPLER must be",
		"OTEL_RESOURCE_ATTRIBUTES=no-value": "read OTEL_RESOURCE_ATTRIBUTES",
		"OTEL_BSP_MAX_QUEUE_SIZE=-1":        "OTEL_BSP_*",
	} {
		t.Run(variable, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			o := w.Options("--otlp-endpoint=" + collector.Serve(t).Address())
			o.Env = []string{variable}
			sidecar.Start(t, o).Says(t, wantLog, sidecar.Patience)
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
	process.Says(t, "does not serve csistoragecapacities", sidecar.Patience)
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	w.Bound(t, "data")
	stopCleanly(t, process)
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
