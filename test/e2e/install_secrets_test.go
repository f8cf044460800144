package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// secretsInstallation is deploy/install in a namespace of its own. The Secret of its class is in
// another one, which is that of the claims.
type secretsInstallation struct {
	*environment
	ws              *manual.Workstation
	driverNamespace string
}

func newSecretsInstallation(t *testing.T) *secretsInstallation {
	t.Helper()
	s := withDriver(t, memdriver.Config{})
	s.className = s.createSecretClass()
	in := &secretsInstallation{environment: s, ws: manual.NewWorkstation(t, s.World), driverNamespace: s.Namespace + "-driver"}
	in.ws.Values["NAMESPACE"], in.ws.Values["SECRET_NAMESPACE"] = in.driverNamespace, s.Namespace
	in.ws.Values["DIRECTORY"] = "deploy/install"
	return in
}

// apply installs the manifests below root, after setting their namespace.
func (in *secretsInstallation) apply(root string) {
	in.t.Helper()
	in.ws.Run(fmt.Sprintf("cd %s && sed -i.bak 's/^namespace: .*/namespace: %s/' deploy/install/kustomization.yaml && %s",
		root, in.driverNamespace, in.ws.Command("install.md", "kubectl apply -k deploy/")))
}

func (in *secretsInstallation) start() {
	in.t.Helper()
	pod := in.createPodOf(in.driverNamespace, in.deploymentTemplate(in.driverNamespace, "csi-provisioner"))
	in.sidecar = sidecar.Start(in.t, in.containerOptions(pod, 0))
}

// mayReadSecrets reports whether the pods may read the Secrets of a namespace.
func (in *secretsInstallation) mayReadSecrets(namespace string) bool {
	in.t.Helper()
	config := must[*rest.Config](in.t)(in.Cluster.ServiceAccountConfig(in.t.Context(), in.driverNamespace, sidecar.AccountName))
	_, err := kubernetes.NewForConfigOrDie(config).CoreV1().Secrets(namespace).Get(in.t.Context(), "absent", metav1.GetOptions{})
	if !apierrors.IsNotFound(err) && !apierrors.IsForbidden(err) {
		in.t.Fatalf("reading a Secret that doesn't exist: %v", err)
	}
	return apierrors.IsNotFound(err)
}

// awaitAccess waits for an answer of mayReadSecrets, because a change of roles takes effect after a delay.
func (in *secretsInstallation) awaitAccess(namespace string, want bool) {
	in.t.Helper()
	await.Eventually(in.t, fmt.Sprintf("access to the Secrets of %s is %t", namespace, want), func(context.Context) (bool, error) {
		return in.mayReadSecrets(namespace) == want, nil
	})
}

// mustServeWithSecret creates a volume and deletes it, along with that of the earlier claim. All
// calls so far must have had the Secret.
func (in *secretsInstallation) mustServeWithSecret(earlier string) {
	in.t.Helper()
	in.Bound(in.t, earlier)
	in.DeleteClaim(in.t, earlier)
	in.mustServe(true)
	for _, call := range slices.Concat(in.Driver.Calls("CreateVolume"), in.Driver.Calls("DeleteVolume")) {
		if !slices.Contains(call.SecretKeys, "password") {
			in.t.Errorf("a call lacks the Secret: %s", call)
		}
	}
}

// uninstall follows the manual, after which no binding may name the driver's namespace.
func (in *secretsInstallation) uninstall() {
	in.t.Helper()
	in.sidecar.Kill()
	for _, begins := range []string{"kubectl delete -k", "kubectl delete rolebindings", "kubectl delete clusterrolebinding,"} {
		in.ws.Run(in.ws.Command("install.md", begins))
	}
	left := in.ws.Run("kubectl get clusterroles,clusterrolebindings,rolebindings -A -o name | grep " + in.driverNamespace + " || true")
	if left != "" {
		in.t.Errorf("left after the uninstallation: %s", left)
	}
}

// allowSecrets runs the commands of a page that grant the Secrets of SECRET_NAMESPACE.
func allowSecrets(ws *manual.Workstation, page string) {
	// Another test may create the shared ClusterRole between kubectl's read and its write.
	if create := ws.Command(page, "kubectl apply -f deploy/kubernetes/rbac-secrets"); !succeeds(ws, create) {
		ws.Run(create)
	}
	ws.Run(ws.Command(page, "kubectl create rolebinding"))
}

func succeeds(ws *manual.Workstation, command string) bool {
	code, _ := ws.Try(command)
	return code == 0
}

func TestInstallationReadsOnlyItsOwnSecrets(t *testing.T) {
	t.Parallel()
	in := newSecretsInstallation(t)
	in.apply(".")
	in.start()
	in.awaitAccess(in.driverNamespace, true)

	// Readiness shows that the ClusterRole is in effect.
	in.sidecar.MustBeReady(t)
	if in.mayReadSecrets(in.Namespace) {
		t.Fatal("the pods may read the Secrets of another namespace")
	}
	in.Claim(t, fixture.Claim("data").Class(in.className))
	wantOutput(t, in.Event(t, "data", "ProvisioningFailed"), "forbidden")
	if volumes := in.Driver.Volumes(); len(volumes) > 0 {
		t.Errorf("volumes were created without the Secret: %v", volumes)
	}

	allowSecrets(in.ws, "install.md")
	in.mustServeWithSecret("data")
	in.awaitAccess(metav1.NamespaceSystem, false)
	if succeeds(in.ws, "kubectl get clusterrolebinding csi-provisioner-role-secrets") {
		t.Error("the manual's command has bound the role to a service account in the namespace default")
	}

	in.ws.Run(in.ws.Command("install.md", "kubectl create clusterrolebinding"))
	in.awaitAccess(metav1.NamespaceSystem, true)
	in.uninstall()
}
