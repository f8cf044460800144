package e2e

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// The guest of a hosted cluster lacks the pod's namespace, which is no mistake. A flag that names a
// missing namespace is one.
func TestMissingLeaseNamespace(t *testing.T) {
	t.Parallel()
	for name, flag := range map[string]string{"of the pod": "", "of the flag": "only-in-the-host"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{})
			o := w.Options("--leader-election-namespace=" + flag)
			o.Kubeconfig, o.Env = w.Cluster.Kubeconfig(), []string{"POD_NAMESPACE=only-in-the-host"}
			s := sidecar.Start(t, o)

			class := w.Class(t, fixture.Class("fast"))
			for _, claim := range []string{"first", "second"} {
				w.Claim(t, fixture.Claim(claim).Class(class))
				w.Event(t, claim, "ProvisioningSucceeded")
				if flag != "" {
					w.Event(t, claim, "OperationNotRecorded")
				}
			}

			_, metrics, err := s.Get(t.Context(), "/metrics")
			if err != nil {
				t.Fatal(err)
			}
			wantOutput(t, metrics, `controller_operations_unprotected_total{reason="denied"} 2`)
			wantOutput(t, metrics, "controller_operation_leases_enabled 0")
			_, report := runCheck(t, o, "--csi-address="+w.Driver.Socket())
			wantCheck(t, report, check.Warning, "OperationLeases", "namespace only-in-the-host does not exist")

			stopCleanly(t, s)
			if lines := strings.Count(s.Log(), "Operations cannot be recorded"); lines != 1 {
				t.Errorf("the cause is logged %d times", lines)
			}
			warnings, err := w.Client.CoreV1().Events(w.Namespace).List(t.Context(), metav1.ListOptions{FieldSelector: "reason=OperationNotRecorded"})
			if err != nil || flag == "" && len(warnings.Items) > 0 {
				t.Errorf("%d Warnings, error %v", len(warnings.Items), err)
			}
		})
	}
}
