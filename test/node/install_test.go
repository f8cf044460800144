//go:build node

package node

import (
	"context"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// installed is the name of the namespace, the Deployment and the container in deploy/install.
const installed = "csi-provisioner"

// installation is deploy/install with the release image, and the test driver in a container beside it. Of the driver
// of its World it takes only the name.
type installation struct {
	*sidecar.World
	shell *manual.Workstation
	class string
}

// install follows the manual under a level of Pod Security. edits are pairs of old and new text for driver.yaml.
func install(t *testing.T, podSecurity string, edits ...string) *installation {
	t.Helper()
	node := sharedNode(t)
	node.importRelease(t, "example.com/csi-provisioner:v1.0.0")
	world := sidecar.NewWorld(t, node.cluster, memdriver.Config{}, "base")
	shell := manual.NewWorkstation(t, world)
	shell.Values["NAMESPACE"], shell.Values["NAME"] = installed, installed
	shell.Values["CLAIM_NAMESPACE"], shell.Values["CLAIM"] = world.Namespace, "data"
	shell.Values["DIRECTORY"] = "deploy/install"

	edit := func(file string, pairs ...string) {
		text := string(deploy.ReadFile(t, "install", file))
		for i := 0; i < len(pairs); i += 2 {
			if !strings.Contains(text, pairs[i]) {
				t.Fatalf("%s lacks %q", file, pairs[i])
			}
			text = strings.Replace(text, pairs[i], pairs[i+1], 1)
		}
		shell.Write("deploy/install/"+file, text)
	}
	edit("namespace.yaml", "/warn: restricted", "/enforce: "+podSecurity)
	edit("driver.yaml", append(edits, "--endpoint=unix://", "--name="+world.Driver.Name()+"\n        - --socket=")...)
	t.Cleanup(func() {
		if t.Failed() {
			shell.Try("kubectl get events -n " + installed)
			shell.Try("kubectl logs --all-containers --tail=50 -l app=csi-provisioner -n " + installed)
		}
		shell.Run(shell.Command("install.md", "kubectl delete -k"))
	})
	shell.Run(shell.Command("install.md", "kubectl apply -k deploy/"))
	return &installation{World: world, shell: shell, class: world.Class(t, fixture.Class("plain"))}
}

// serve provisions a claim, calls whileBound, and deletes the claim and its volume.
func (i *installation) serve(t *testing.T, whileBound func()) {
	t.Helper()
	i.shell.Run(i.shell.Command("install.md", "kubectl rollout status"))
	i.Claim(t, fixture.Claim("data").Class(i.class))
	i.Bound(t, "data")
	whileBound()
	i.DeleteClaim(t, "data")
	i.Empty(t)
}

func (i *installation) leader(t *testing.T) string {
	t.Helper()
	leases := i.Client.CoordinationV1().Leases(installed)
	lease, err := leases.Get(t.Context(), election.LeaseName(i.Driver.Name()), metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	pod, _, _ := strings.Cut(ptr.Deref(lease.Spec.HolderIdentity, ""), "_")
	return pod
}

// The diagnostics find the sidecar's process in a real container, as a user without privileges.
func TestInstallAndDiagnose(t *testing.T) {
	i := install(t, "restricted")
	shell := i.shell
	i.serve(t, func() {
		shell.Values["POD"] = i.leader(t) // each pod's driver has its own volumes
		// While the record of the claim is still there, the command operations prints a table without the driver's name.
		await.Eventually(t, "the record of the operation is cleared", func(ctx context.Context) (bool, error) {
			records, err := operations.Reader{}.ListByLabel(ctx, i.Client.CoordinationV1().Leases(installed), i.Driver.Name())
			return len(records) == 0, err
		})
		shell.Check(shell.Command("install.md", "kubectl csi-provisioner check"), check.Yes, check.Yes)
		shell.Check(shell.Command("reference/check.md", "kubectl exec deploy/.* check"), check.Yes, check.Yes)
		for _, tc := range []struct{ page, command, want string }{
			{"reference/explain.md", "kubectl exec .* explain", "/data is not waiting for anything"},
			{"troubleshooting.md", "kubectl exec .* audit", "1 volume, 1 PersistentVolume,"},
			{"reference/commands.md", "kubectl exec .* operations", i.Driver.Name()},
		} {
			if !strings.Contains(shell.Run(shell.Command(tc.page, tc.command)), tc.want) {
				t.Errorf("the output lacks %q", tc.want)
			}
		}
	})
}

// Parts of driver.yaml.
const (
	podUser = `      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
`
	driverContainer = "      - name: driver\n"
	otherUser       = driverContainer + "        securityContext: {runAsUser: 1000, runAsGroup: 1000}\n"
)

func TestInstallWithADriverThatIsRoot(t *testing.T) {
	install(t, "baseline", podUser, "").serve(t, func() {})
}

func TestInstallWithASocketOfAGroup(t *testing.T) {
	install(t, "restricted",
		podUser, podUser+"        fsGroup: 2000\n",
		driverContainer, otherUser+`        command: [sh, -c, 'umask 007; exec /memdriver "$@"', sh]`+"\n",
	).serve(t, func() {})
}

func TestInstallWithASocketOfAnotherUser(t *testing.T) {
	i := install(t, "restricted", driverContainer, otherUser)
	shell, pods := i.shell, i.Client.CoreV1().Pods(installed)
	await.Eventually(t, "both pods run, and their sidecars log the cause", func(ctx context.Context) (bool, error) {
		list, err := pods.List(ctx, metav1.ListOptions{})
		return err == nil && len(list.Items) == 2 && !slices.ContainsFunc(list.Items, func(pod corev1.Pod) bool {
			log, err := pods.GetLogs(pod.Name, &corev1.PodLogOptions{Container: installed}).DoRaw(ctx)
			return err != nil || pod.Status.Phase != corev1.PodRunning || !strings.Contains(string(log), "permission denied")
		}), err
	})
	outside := shell.Check(shell.Command("install.md", "kubectl csi-provisioner check"), check.No, check.Yes)
	inside := shell.Check(shell.Command("reference/check.md", "kubectl exec deploy/.* check"), check.No, check.Undecided)
	if !strings.Contains(outside, "is running but not ready") || !strings.Contains(inside, "permission denied") {
		t.Error("check does not name the cause")
	}
}
