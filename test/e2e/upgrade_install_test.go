package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// beforeOwnSecrets is a commit whose deploy/install grants every Secret in the cluster.
const beforeOwnSecrets = "0d68a3a2"

func TestUpgradeOfAnInstallationKeepsItsSecrets(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it reads the manifests of an earlier release")
	in := newSecretsInstallation(t)
	git := fmt.Sprintf("git -c safe.directory='*' -C '%s' ", deploy.Path(t, ".."))
	if !succeeds(in.ws, git+"cat-file -e "+beforeOwnSecrets) {
		t.Skipf("NOT TESTED: the commit %s is missing: run `make test-upgrade` in a clone with the full history", beforeOwnSecrets)
	}
	in.ws.Run("mkdir earlier && " + git + "archive " + beforeOwnSecrets + " deploy | tar -x -C earlier")
	in.apply("earlier")
	in.start()
	in.mustProvision("before-the-upgrade")

	in.apply(".")
	if !in.mayReadSecrets(in.Namespace) {
		t.Fatal("the upgrade has taken the Secret away")
	}
	in.mustServeWithSecret("before-the-upgrade")

	const changelog = "../CHANGELOG.md"
	in.mustProvision("before-the-step")
	if listed := in.ws.Run(in.ws.Command(changelog, "kubectl get pv")); !slices.ContainsFunc(strings.Split(listed, "\n"), func(line string) bool {
		return slices.Equal(strings.Fields(line), []string{in.Driver.Name(), in.Namespace})
	}) {
		t.Error("the manual's command doesn't list the namespace of the Secret")
	}
	allowSecrets(in.ws, changelog)
	in.ws.Run(in.ws.Command(changelog, "kubectl delete clusterrolebinding"))
	in.awaitAccess(metav1.NamespaceSystem, false)
	in.awaitAccess(in.Namespace, true)
	in.mustServeWithSecret("before-the-step")
	in.uninstall()
}
