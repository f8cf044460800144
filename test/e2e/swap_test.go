package e2e

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const migrationPage, componentPage, swappedImage = "migrate.md", "reference/swap.md", "example.com/csi-provisioner:v1.0.0"

// swapCase is a chart in testdata/swap. Its workload "controller" has the sidecar as its first container.
type swapCase struct {
	chart string
	// sidecars is the number of containers with a sidecar, if that is more than one.
	sidecars int
	// port and more are added to the settings of the manual.
	port int32
	more string
	// args are those of the sidecar after a swap with a port, if the port is not just appended.
	args    []string
	refused string
}

var swapCases = []swapCase{
	{chart: "collision"},
	{chart: "collision", port: 9811},
	{chart: "collision", port: 8080, refused: "port 8080, which Deployment/controller liveness-prometheus uses"},
	{chart: "collision", port: 8081, refused: "port 8081, which Deployment/controller driver uses"},
	{chart: "host-network"},
	{chart: "host-network", port: 9811},
	{chart: "host-network", port: 8080, refused: "port 8080, which DaemonSet/node driver uses"},
	{chart: "recreate"},
	{chart: "recreate", port: 9811, refused: "stops its pods before new ones start"},
	{chart: "recreate", port: 9811, more: `portIsFreeOnNodes: "true"`},
	{chart: "second-deployment"},
	{chart: "second-deployment", port: 8080},
	{chart: "by-image"},
	{chart: "by-image", port: 8080},
	{chart: "by-image", port: 80800, refused: "no number from 1 to 65535"},
	{chart: "two-words"},
	{chart: "two-words", port: 8080, args: []string{"--http-endpoint", ":8080", "--timeout", "1m", "--http-endpoint=:8080"}},
	{chart: "two-words", port: 9811, refused: "has a probe on port 8080"},
	{chart: "proxy"},
	{chart: "proxy", port: 8202, args: []string{"--http-endpoint=:8202"}},
	{chart: "proxy", port: 9811, refused: "stop listening on port 8202, to which Deployment/controller provisioner-proxy connects"},
	{chart: "proxy-by-variable", port: 9811, refused: "stop listening on port $(METRICS)"},
	{chart: "proxy-of-driver", port: 9811, args: []string{"--http-endpoint=:9811"}},
	{chart: "script", refused: `starts "sh"`},
	{chart: "wrapper"},
	{chart: "wrapper", port: 9811, refused: "holds the sidecar back: remove the port"},
	{chart: "wrapper-in-image", refused: "mount the program from a volume"},
	{chart: "wrapper-hides-path", refused: "pass that path as an argument"},
	{chart: "three-sidecars", sidecars: 3},
	{chart: "three-sidecars", port: 9811, refused: "only one can listen on port 9811"},
	{chart: "driver-named-provisioner", refused: "controller provisioner may not be external-provisioner"},
	{chart: "other-program", refused: "may not be external-provisioner"},
	{chart: "no-sidecar", refused: "no container has the name or the image"},
}

// prepare writes the chart and the settings, and returns the manifests of the chart.
func (tc swapCase) prepare(t *testing.T, ws *manual.Workstation) string {
	t.Helper()
	manifests := string(must[[]byte](t)(os.ReadFile("testdata/swap/" + tc.chart + ".yaml")))
	ws.Write("my-driver/driver.yaml", manifests)
	ws.Write("chart/templates/driver.yaml", manifests)
	ws.Write("chart/Chart.yaml", "{apiVersion: v2, name: driver, version: 1.0.0}")
	settings := manual.Command(t, componentPage, "# my-driver/settings.yaml[^`]*", ws.Values) + "  " + tc.more + "\n"
	if tc.port != 0 {
		settings += `  port: "` + strconv.Itoa(int(tc.port)) + `"`
	}
	ws.Write("my-driver/settings.yaml", settings)
	return manifests
}

// compare checks that the swap has changed what the case asks for, and nothing else.
func (tc swapCase) compare(t *testing.T, before, after string) {
	t.Helper()
	want, got := workloadsIn(t, before), workloadsIn(t, after)
	pod := want["controller"].Spec.Template
	for i := range max(1, tc.sidecars) {
		pod.Spec.Containers[i].Image = swappedImage
	}
	c := &pod.Spec.Containers[0]
	if tc.port != 0 {
		if c.Args = append(c.Args, "--http-endpoint=:"+strconv.Itoa(int(tc.port))); tc.args != nil {
			c.Args = tc.args
		}
		if len(c.Ports) == 0 {
			c.Ports = []corev1.ContainerPort{{Name: "csi-provisioner", ContainerPort: tc.port}}
		}
		c.Ports[0].Protocol = corev1.ProtocolTCP
		get := &corev1.HTTPGetAction{Path: "/readyz", Port: intstr.FromInt32(tc.port)}
		c.ReadinessProbe = &corev1.Probe{HTTPGet: get, PeriodSeconds: 5, TimeoutSeconds: 5}
		if ports := scrapedPorts(t, got["controller"].Spec.Template); !slices.Equal(ports, []int32{tc.port}) {
			t.Errorf("the PodMonitor finds the ports %v", ports)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("workloads (-want +got):\n%s", diff)
	}
	wantOutput(t, after, "name: csi-provisioner-leases:csi-controller")
}

type anyWorkload struct {
	Metadata metav1.ObjectMeta
	Spec     struct {
		Strategy struct{ Type string }
		Template *corev1.PodTemplateSpec
	}
}

func workloadsIn(t *testing.T, manifests string) map[string]anyWorkload {
	t.Helper()
	all := map[string]anyWorkload{}
	for document := range strings.SplitSeq(manifests, "\n---\n") {
		var w anyWorkload
		if err := yaml.Unmarshal([]byte(document), &w); err != nil {
			t.Fatal(err)
		}
		if w.Spec.Template != nil {
			all[w.Metadata.Name] = w
		}
	}
	return all
}

// scrapedPorts returns the ports of a pod that the PodMonitor for swapped sidecars keeps, by the rules of Prometheus.
func scrapedPorts(t *testing.T, pod *corev1.PodTemplateSpec) (ports []int32) {
	t.Helper()
	type relabeling struct {
		Action, Regex string
		SourceLabels  []string
	}
	var monitor struct {
		Spec struct {
			Selector            metav1.LabelSelector
			PodMetricsEndpoints [1]struct{ Relabelings []relabeling }
		}
	}
	if err := yaml.Unmarshal(deploy.Objects(t, "../monitoring/podmonitor.yaml")[1].Text, &monitor); err != nil {
		t.Fatal(err)
	}
	if !must[labels.Selector](t)(metav1.LabelSelectorAsSelector(&monitor.Spec.Selector)).Matches(labels.Set(pod.Labels)) {
		return nil
	}
	for _, c := range pod.Spec.Containers {
		for _, port := range c.Ports {
			const prefix = "__meta_kubernetes_pod_container_"
			target := strings.NewReplacer(
				prefix+"image", c.Image, prefix+"port_name", port.Name, prefix+"port_number", strconv.Itoa(int(port.ContainerPort)))
			if !slices.ContainsFunc(monitor.Spec.PodMetricsEndpoints[0].Relabelings, func(r relabeling) bool {
				matches := regexp.MustCompile("^(?:" + r.Regex + ")$").MatchString(target.Replace(strings.Join(r.SourceLabels, ";")))
				return matches != (r.Action == "keep")
			}) {
				ports = append(ports, port.ContainerPort)
			}
		}
	}
	return ports
}

// wantRefusal checks that a command fails for this reason, and prints no manifests.
func wantRefusal(t *testing.T, ws *manual.Workstation, command, reason string) {
	t.Helper()
	code, output := ws.Try(command)
	if wantOutput(t, output, reason); code == 0 || strings.Contains(output, "apiVersion") {
		t.Errorf("exit code %d, want an error and no manifests", code)
	}
}

// swapCharts runs a command that prints the swapped manifests for each of the cases.
func swapCharts(t *testing.T, cases []swapCase, command func(*manual.Workstation) string) {
	t.Helper()
	w := newWorld(t)
	for _, tc := range cases {
		t.Run(tc.chart+"/"+strconv.Itoa(int(tc.port)), func(t *testing.T) {
			t.Parallel()
			ws := manual.NewWorkstation(t, w)
			before := tc.prepare(t, ws)
			if tc.refused != "" {
				wantRefusal(t, ws, command(ws), tc.refused)
				return
			}
			after := ws.Run(command(ws))
			tc.compare(t, before, after)
			ws.Write("swapped.yaml", after)
			ws.Run("kubectl apply --server-side --dry-run=server -f swapped.yaml -n " + w.Namespace)
		})
	}
}

func TestSwapOfCharts(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs the post-renderer for many charts")
	swapCharts(t, swapCases, func(ws *manual.Workstation) string {
		filter, _, _ := strings.Cut(ws.Command(componentPage, "deploy/helm/post-render.sh my"), "|")
		return filter
	})
}

// A Role that is bound to another account than that of the sidecar gives a swap without crash safety.
func TestSwapTakesTheServiceAccountFromTheWorkload(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "kustomize for each kind of workload")
	w := newWorld(t)
	for name, tc := range map[string]struct {
		chart, settings string
		accounts        []string
		refused         string
	}{
		"no setting":          {chart: "by-image", settings: "namespace: storage", accounts: []string{"csi-controller"}},
		"two sidecars":        {chart: "two-accounts", settings: "namespace: storage", accounts: []string{"block", "file"}},
		"a wrong account":     {chart: "by-image", settings: "namespace: storage, serviceAccount: csi", refused: "runs as the service account csi-controller"},
		"one of two accounts": {chart: "two-accounts", settings: "namespace: storage, serviceAccount: block", refused: "StatefulSet/file runs as"},
		"a wrong namespace":   {chart: "two-accounts", settings: "namespace: default", refused: "is in the namespace storage"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ws := manual.NewWorkstation(t, w)
			swapCase{chart: tc.chart}.prepare(t, ws)
			ws.Write("settings.yaml", `apiVersion: v1
kind: ConfigMap
metadata: {name: csi-provisioner-swap, annotations: {config.kubernetes.io/local-config: "true"}}
data: {image: "`+swappedImage+`", `+tc.settings+"}")
			code, output := ws.Try("deploy/helm/post-render.sh settings.yaml <my-driver/driver.yaml")
			if wantOutput(t, output, tc.refused); (code != 0) != (tc.refused != "") {
				t.Fatalf("exit code %d", code)
			}
			var accounts []string
			for document := range strings.SplitSeq(output, "\n---\n") {
				var binding rbacv1.RoleBinding
				if yaml.Unmarshal([]byte(document), &binding) == nil && binding.Namespace == "storage" {
					for _, subject := range binding.Subjects {
						accounts = append(accounts, subject.Name)
					}
				}
			}
			if slices.Sort(accounts); !slices.Equal(accounts, tc.accounts) {
				t.Errorf("the Role is bound to %q, want %q", accounts, tc.accounts)
			}
		})
	}
}

func requireHelm(t *testing.T) {
	t.Helper()
	if version, _ := exec.Command("helm", "version", "--short").Output(); !strings.HasPrefix(string(version), "v4.") {
		t.Skip("Helm 4 is not installed: run `make tools test test-long`")
	}
}

// Helm 4 shows why a swap is refused, although it discards the errors of plugins.
func TestSwapOfChartsWithHelm(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs Helm for each chart of TestSwapOfCharts")
	requireHelm(t)
	swapCharts(t, swapCases, func(ws *manual.Workstation) string {
		ws.Run(ws.Command(componentPage, "helm plugin install"))
		return "helm template chart " + ws.Command(componentPage, "--post-renderer csi")
	})
}

// swapImage checks a vendor's driver before and after swap has replaced external-provisioner, and after the rollback
// with the command that matches restore.
func swapImage(t *testing.T, install, swap func(*manual.Workstation), restore string) {
	t.Helper()
	const name = "csi-controller"
	s := &environment{World: newWorld(t), t: t}
	s.defaultClass()
	ws := manual.NewWorkstation(t, s.World)
	ws.Values["NAME"] = name
	checkCommand := ws.Command(migrationPage, "kubectl csi-provisioner check deploy/")

	install(ws)
	waitForRights(t, s.World, name, rights{cluster: []deploy.Right{{Verb: "create", Resource: "persistentvolumes"}}})
	before := s.deploymentTemplate(s.Namespace, name)
	s.createReadyPodOf(s.Namespace, before)
	if strings.Contains(ws.Check(checkCommand, check.Yes, check.No), "/readyz") {
		t.Error("check advises a path that external-provisioner does not serve")
	}
	ws.Check(ws.Command(migrationPage, "kubectl csi-provisioner check .* --http-endpoint"), check.Yes, check.No)

	// These are also the settings of releases in which the port was required.
	ws.Write("my-driver/settings.yaml", ws.Command(componentPage, "# my-driver/settings.yaml[^`]*")+`  port: "8080"`)
	swap(ws)
	waitForRights(t, s.World, name, shippedRights(t, "../swap/rbac.yaml"))
	ws.Check(checkCommand, check.Yes, check.Yes)
	template := s.deploymentTemplate(s.Namespace, name)
	c := template.Spec.Containers[1]
	if c.Image != swappedImage || !slices.Equal(scrapedPorts(t, template), []int32{8080}) {
		t.Fatalf("container %v", c)
	}
	running := sidecar.Start(t, s.containerOptions(s.createPodOf(s.Namespace, template), 1))
	s.mustServe(true)
	if status, body, err := running.Get(t.Context(), c.ReadinessProbe.HTTPGet.Path); status != 200 {
		t.Errorf("readiness probe: %d %s, %v", status, body, err)
	}

	ws.Run(ws.Command(migrationPage, rollbackPipeline))
	ws.Run(ws.Command(migrationPage, "kubectl csi-provisioner operations"))
	ws.Run(ws.Command(migrationPage, restore))
	running.Kill()
	if diff := cmp.Diff(before, s.deploymentTemplate(s.Namespace, name)); diff != "" {
		t.Errorf("after the rollback (-want +got):\n%s", diff)
	}
	wantOutput(t, ws.Run(ws.Command(migrationPage, "kubectl delete leases")), "deleted")
}

func TestSwapWithKustomize(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it installs, upgrades and rolls back a driver")
	swapImage(t, func(ws *manual.Workstation) {
		manifests := string(must[[]byte](t)(os.ReadFile("testdata/chart/templates/driver.yaml")))
		ws.Write("my-driver/driver.yaml", strings.NewReplacer(
			"{{ .Release.Namespace }}", ws.Values["NAMESPACE"], "{{ .Values.leaderElection }}", "false",
			"{{ .Values.image.csiProvisioner.repository }}", "example.com/sig-storage/csi-provisioner", "{{ .Values.image.csiProvisioner.tag }}", "v6.3.0",
		).Replace(manifests))
		ws.Values["MANIFESTS"] = "my-driver/driver.yaml"
		ws.Run("kubectl apply -f my-driver/driver.yaml")
	}, func(ws *manual.Workstation) {
		ws.Save(componentPage, "my-driver/kustomization.yaml")
		ws.Run(ws.Command(componentPage, "kubectl apply -k"))
	}, "kubectl apply -f MANIFESTS")
}

// kustomize cannot refuse a port that cuts off a proxy, so check has to report it.
func TestCheckFindsTheProxyThatKustomizeCutOff(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ws := manual.NewWorkstation(t, w)
	ws.Values["NAME"] = "controller"
	swapCase{chart: "proxy", port: 9811}.prepare(t, ws)
	ws.Save(componentPage, "my-driver/kustomization.yaml")
	ws.Run(ws.Command(componentPage, "kubectl apply -k") + " -n " + w.Namespace)

	_, output := ws.Try(ws.Command(migrationPage, "kubectl csi-provisioner check deploy/"))
	wantOutput(t, output, "container provisioner-proxy forwards to port 8202")
}

// installChart installs testdata/chart from a file with these values.
func installChart(t *testing.T, ws *manual.Workstation, values string) {
	t.Helper()
	chart := t.TempDir() // a copy, so that Go's test cache knows of the files
	if err := os.CopyFS(chart, os.DirFS("testdata/chart")); err != nil {
		t.Fatal(err)
	}
	ws.Values["RELEASE"], ws.Values["VERSION"], ws.Values["CHART"] = "driver", "1.0.0", "'"+chart+"'"
	ws.Write("my-driver/values.yaml", values)
	ws.Run("helm install driver " + ws.Values["CHART"] + " -n " + ws.Values["NAMESPACE"] + " -f my-driver/values.yaml")
}

func TestSwapWithHelm(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it installs, upgrades and rolls back a driver")
	requireHelm(t)
	swapImage(t, func(ws *manual.Workstation) {
		installChart(t, ws, "leaderElection: false\n")
	}, func(ws *manual.Workstation) {
		ws.Run(ws.Command(componentPage, "helm plugin install"))
		ws.Run(ws.Command(componentPage, "helm upgrade .* --post-renderer"))
	}, "helm upgrade .* --reset-values")
}

// After the first step of a rollback, a provisioner without a delay keeps the volumes of deleted PVCs.
func TestRollbackKeepsWaitingVolumes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ driver, provisioner string }{
		"a CSI class":      {driver: "disk.example.com", provisioner: "disk.example.com"},
		"an in-tree class": {driver: "ebs.csi.aws.com", provisioner: "kubernetes.io/aws-ebs"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster.Long(t, "a control plane of its own, because other tests have a driver of the same name")
			c := cluster.StartForTest(t, cluster.Options{})
			s := &environment{t: t, World: sidecar.NewWorld(t, c, memdriver.Config{Name: tc.driver})}
			other := &environment{t: t, World: sidecar.NewWorld(t, c, memdriver.Config{})}
			s.startLeader(controllerPod, "--delete-delay=1h")
			other.startInPod("--delete-delay=1h")

			class := s.createForeignClass(tc.provisioner)
			waiting := s.releaseNew("waiting", class)
			terminating, stopPod := s.deleteUnderPod("terminating", class)
			reserved := s.releaseNew("reserved", class)
			s.changePV(reserved.Name, func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "" })
			s.Claim(t, fixture.Claim("bound").Class(class))
			_, bound := s.Bound(t, "bound")
			foreign := other.releaseNew("foreign", other.defaultClass())

			ws := manual.NewWorkstation(t, s.World)
			_, status := ws.Try(ws.Command(migrationPage, "kubectl csi-provisioner status") + " -n " + s.Namespace)
			ws.Values["DRIVER"] = regexp.MustCompile(`Driver (\S+),`).FindStringSubmatch(status)[1]
			ws.Run(ws.Command(migrationPage, rollbackPipeline))
			verified := ws.Run(ws.Command(migrationPage, "kubectl csi-provisioner deleted -A -o wide"))
			for _, pv := range []*corev1.PersistentVolume{waiting, terminating, reserved} {
				expect(t, regexp.MustCompile(` never +\w+ +`+pv.Name).MatchString(verified), "never for PVC "+pv.Spec.ClaimRef.Name)
			}
			for _, pv := range []*corev1.PersistentVolume{reserved, bound, foreign} {
				live := must[*corev1.PersistentVolume](t)(s.Client.CoreV1().PersistentVolumes().Get(t.Context(), pv.Name, metav1.GetOptions{}))
				expect(t, live.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete, "Delete for PVC "+pv.Spec.ClaimRef.Name)
			}

			s.setDeleteDelay(class, "0") // That imitates external-provisioner.
			stopPod()
			s.awaitPV(terminating.Name, "is released", isReleased)
			s.DeleteClaim(t, "bound")
			s.awaitVerdict(bound.Name, func(corev1.Event) bool { return false })
			s.passBy()
			s.wantVolumeCount(3)
		})
	}
}
