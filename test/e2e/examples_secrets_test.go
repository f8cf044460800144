package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// withTenant returns a sidecar that may read Secrets, and another namespace.
func withTenant(t *testing.T, c *cluster.Cluster, args ...string) (operator, tenant *environment) {
	t.Helper()
	operator = &environment{t: t, World: sidecar.NewWorld(t, c, memdriver.Config{RecordSecrets: true}, "base", "secrets")}
	operator.startLeader(controllerPod, args...)
	return operator, operator.inNewNamespace()
}

func (s *environment) deleteOwnNamespace() {
	s.t.Helper()
	namespaces := s.Client.CoreV1().Namespaces()
	if err := namespaces.Delete(s.t.Context(), s.Namespace, metav1.DeleteOptions{}); err != nil {
		s.t.Fatal(err)
	}
	await.Eventually(s.t, "the namespace is gone", func(ctx context.Context) (bool, error) {
		_, err := namespaces.Get(ctx, s.Namespace, metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})
}

func TestSecretsWhenANamespaceIsDeleted(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "a control plane of its own, with the namespace controller")
	c := cluster.StartForTest(t, cluster.Options{ControllerManagerArgs: []string{"--controllers=namespace-controller"}})

	for name, delay := range map[string]string{"the example": "0", "the example, with a delay": "24h"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const claims = 16
			operator, tenant := withTenant(t, c, "--delete-delay="+delay)
			class := tenant.Namespace + "-tenant"
			ws := manual.NewWorkstation(t, operator.World)
			ws.Write("deploy/examples/secrets.yaml", strings.NewReplacer(
				"csi.example.com", operator.Driver.Name(), "example-tenant", class, "team-a", tenant.Namespace,
				"namespace: default", "namespace: "+operator.Namespace,
			).Replace(string(deploy.ReadFile(t, "examples", "secrets.yaml"))))
			ws.Run(ws.Command("volumes.md", "kubectl apply -f deploy/examples/secrets.yaml"))
			tenant.Bound(t, "private")
			for i := range claims - 1 {
				tenant.Claim(t, fixture.Claim(fmt.Sprint("data-", i)).Class(class))
			}
			for i := range claims - 1 {
				tenant.Bound(t, fmt.Sprint("data-", i))
			}

			tenant.deleteOwnNamespace()
			operator.setDeleteDelay(class, "0")
			operator.Empty(t)
			calls := operator.Driver.Calls("DeleteVolume")
			expect(t, len(calls) >= claims, "a call for each volume", calls)
			for _, call := range calls {
				expect(t, call.Delete().GetSecrets()["password"] == "change-me", "the Secret in "+call.Key)
			}
		})
	}

	t.Run("a Secret beside the PVC", func(t *testing.T) {
		t.Parallel()
		operator, tenant := withTenant(t, c, "--delete-delay=24h")
		class := operator.Class(t, fixture.Class("c").Parameter("csi.storage.k8s.io/provisioner-secret-name", "account").
			Parameter("csi.storage.k8s.io/provisioner-secret-namespace", "${pvc.namespace}"))
		cluster.Create(t, tenant.Client.CoreV1().Secrets(tenant.Namespace).Create, fixture.Secret(tenant.Namespace, "account", nil))
		tenant.Claim(t, fixture.Claim("data").Class(class))
		_, pv := tenant.Bound(t, "data")
		operator.Driver.Add(memdriver.Rule{Method: "DeleteVolume", Code: codes.Unauthenticated, Message: "no password"})
		tenant.deleteOwnNamespace()
		operator.setDeleteDelay(class, "0")
		operator.awaitPVEvent(pv.Name, corev1.EventTypeWarning, "restore it")

		ws := manual.NewWorkstation(t, operator.World)
		for _, command := range []string{"status --driver=" + operator.Driver.Name(), "explain pv/" + pv.Name} {
			_, output := ws.Try("kubectl csi-provisioner " + command)
			wantOutput(t, strings.Join(strings.Fields(output), " "), "Namespace "+tenant.Namespace+" has been deleted")
		}
	})
}
