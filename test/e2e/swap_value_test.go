package e2e

import (
	"context"
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// These are images of external-provisioner: that of testdata/chart, and one whose name does not tell.
const chartImage, mirroredImage = "example.com/sig-storage/csi-provisioner:v6.3.0", "example.com/csi-provisioner:v6.3.0"

// An administrator follows the manual: a swap by the chart's value that stalls, one that works, upgrades, and a rollback.
func TestSwapByValue(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it starts its own control plane, and upgrades a chart several times")
	requireHelm(t)
	c := cluster.StartForTest(t, rolloutCluster)
	for name, values := range map[string]string{"with election": "leaderElection: true\n", "without election": "leaderElection: false\n"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			elects := strings.Contains(values, "true")
			s := &environment{World: sidecar.NewWorld(t, c, memdriver.Config{}, "base"), t: t}
			s.defaultClass()
			k, ws := newKubelet(s), manual.NewWorkstation(t, s.World)
			ws.Values["NAME"] = "csi-controller"
			checkCommand := ws.Command(migrationPage, "kubectl csi-provisioner check deploy/")
			confirm := ws.Command(migrationPage, "kubectl csi-provisioner check .* --serving")
			installChart(t, ws, values)
			upgrade := ws.Command(migrationPage, "helm upgrade")
			setTag := func(tag string) {
				ws.Write("my-driver/values.yaml", values+strings.Replace(ws.Command(migrationPage, "# my-driver/values.yaml[^`]*"), "v1.0.0", tag, 1))
				ws.Run(upgrade)
			}
			mustRefuse := func(answer string) {
				t.Helper()
				if code, output := ws.Try(checkCommand + " --serving"); code != 1 || !regexp.MustCompile(`serve now\? `+answer).MatchString(oneLine(output)) {
					t.Fatalf("exit code %d, want 1 and the answer %q", code, answer)
				}
			}
			mustConfirm := func() {
				t.Helper()
				output := ws.Run(confirm)
				if steps := manual.Session(t, migrationPage); !new(manual.Outputs).Match(manual.Step{Output: steps[1].Output + "…"}, output) {
					t.Errorf("the manual shows:\n%s", steps[1].Output)
				}
			}

			waitForRights(t, s.World, "csi-controller", rights{cluster: []deploy.Right{{Verb: "create", Resource: "persistentvolumes"}}})
			k.runUntil(chartImage)
			works := map[bool]check.Verdict{true: check.No, false: check.Yes}[elects] // The chart has no rights on Leases.
			wantOutput(t, oneLine(ws.Check(checkCommand, works, check.No)), "check deployment/csi-controller -n "+s.Namespace+" --print-rights")
			ws.Run(ws.Command(migrationPage, "kubectl csi-provisioner check .* --print-rights"))
			waitForRights(t, s.World, "csi-controller", shippedRights(t, "../swap/rbac.yaml"))
			if strings.Contains(ws.Check(checkCommand, check.Yes, check.Yes), "--print-r") {
				t.Error("check asks for a Role that is there")
			}
			mustRefuse("No: external-provisioner serves the driver")

			setTag("missing")
			k.runUntil(chartImage, "example.com/csi-provisioner:missing")
			mustRefuse(`No: the rollout of Deployment \S+ is stalled.*ImagePullBackOff`)
			ws.Check(checkCommand, check.Partly, check.Yes)
			wantOutput(t, oneLine(ws.Run("kubectl csi_provisioner status --driver="+s.Driver.Name())), "/csi-controller is stalled")

			setTag("v1.0.0")
			k.runUntil(swappedImage)
			mustConfirm()
			s.mustServe(true)

			ws.Run(upgrade)
			ws.Run("helm upgrade driver " + ws.Values["CHART"] + " -n " + s.Namespace + " --reuse-values")
			k.runUntil(swappedImage)
			mustConfirm()

			if !elects { // No Lease names the program then.
				setTag("v6.3.0")
				k.runUntil(mirroredImage)
				mustRefuse("Unknown: the log of container external-provisioner")
			}
			ws.Write("my-driver/values.yaml", "") // Helm keeps the last values if it gets none, unless it is told to reset them.
			ws.Run(ws.Command(migrationPage, "helm upgrade .* --reset-values"))
			k.runUntil(chartImage)
			mustRefuse("No: ")
		})
	}
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// The Role belongs where the Leases are, and its binding names the account in the workload's namespace.
func TestPrintedRoleFollowsTheLeases(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs kubectl and check many times")
	other := newWorld(t).Namespace
	s, ws, checkCommand, _ := workloadCase{args: []string{"--leader-election-namespace=" + other}}.install(t)
	ws.Run(checkCommand + " --print-role -o json | kubectl apply -f -")
	binding := must[*rbacv1.RoleBinding](t)(s.Client.RbacV1().RoleBindings(other).Get(
		t.Context(), "csi-provisioner-leases:"+s.Namespace+":limited", metav1.GetOptions{}))
	if want := (rbacv1.Subject{Kind: "ServiceAccount", Namespace: s.Namespace, Name: "limited"}); binding.Subjects[0] != want {
		t.Errorf("the Role is bound to %v", binding.Subjects)
	}
	await.Eventually(t, "check finds the sidecar crash-safe", func(context.Context) (bool, error) {
		var report check.Report
		_, output := ws.Try(checkCommand + " -o json 2>/dev/null")
		err := json.Unmarshal([]byte(output), &report)
		return report.CrashSafe.Verdict == check.Yes, err
	})
	for _, wrong := range []string{
		checkCommand + " --print-role --serving", checkCommand + " --print-rights --serving", checkCommand + " --print-rights --print-role", checkCommand + " --until-yes",
		"kubectl csi_provisioner check --serving", "kubectl csi_provisioner check --print-role", "kubectl csi_provisioner check --print-rights",
	} {
		if code, _ := ws.Try(wrong); code != 2 {
			t.Errorf("%s: exit code %d, want 2", wrong, code)
		}
	}
}

// With the lines of the page for vendors, a chart has a crash-safe sidecar that the PodMonitor finds.
func TestVendorsChart(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it installs a chart")
	requireHelm(t)
	const page, name = "vendors.md", "csi-controller"
	s := &environment{World: newWorld(t), t: t}
	s.defaultClass()
	ws := manual.NewWorkstation(t, s.World)
	container := "      " + strings.ReplaceAll(strings.TrimSpace(manual.Blocks(t, page, "yaml")[1]), "\n", "\n      ") + "\n"
	manifests := must[[]byte](t)(os.ReadFile("testdata/chart/templates/driver.yaml"))
	ws.Write("chart/templates/driver.yaml", regexp.MustCompile(`      - name: external-provisioner\n(        .*\n)*`).ReplaceAllLiteralString(string(manifests), container))
	ws.Write("chart/Chart.yaml", "{apiVersion: v2, name: driver, version: 1.0.0}")
	ws.Save(page, "chart/values.yaml")
	ws.Save(page, "chart/templates/leases.yaml")
	ws.Run("helm install driver ./chart -n " + s.Namespace)
	waitForRights(t, s.World, name, shippedRights(t, "../swap/rbac.yaml"))

	template := s.deploymentTemplate(s.Namespace, name)
	if ports := scrapedPorts(t, template); len(ports) != 1 {
		t.Errorf("the PodMonitor finds the ports %v", ports)
	}
	pod := s.createReadyPodOf(s.Namespace, template)
	o := s.containerOptions(pod, sidecarIndex)
	o.Env = append(o.Env, "POD_NAME="+pod.Name) // in place of the hostname
	sidecar.Start(t, o)
	s.mustServe(true)
	ws.Values["NAME"] = name
	ws.Run(ws.Command(migrationPage, "kubectl csi-provisioner check .* --serving"))
}
