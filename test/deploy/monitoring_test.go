package deploy_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
)

func TestMetricNames(t *testing.T) {
	t.Parallel()
	tests := map[string][]string{
		`up`: {"up"},
		`sum by (class, job) (rate(a_total{class="b_total", x=~"c|d"}[5m])) / b_count > 0.5`: {"a_total", "b_count"},
		`histogram_quantile(0.99, sum by (le) (rate(a_bucket[$__rate_interval])))`:           {"a_bucket"},
		`a{x="1"} unless on (job, instance) b`:                                               {"a", "b"},
		`a unless a offset 15m > 1e3`:                                                        {"a"},
		`query_result(group by (job) (a{name="b"}))`:                                         {"a"},
		`max(x) * 1000 and on (pod) group_left (y) z`:                                        {"x", "z"},
	}
	for expr, want := range tests {
		if diff := cmp.Diff(want, deploy.MetricNames(expr)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", expr, diff)
		}
	}
}

func TestAlertAnnotations(t *testing.T) {
	t.Parallel()
	severities := map[string]bool{"info": true, "warning": true, "critical": true}
	for _, rule := range deploy.Rules(t) {
		if !strings.HasPrefix(rule.Alert, "CSIProvisioner") || !severities[rule.Labels["severity"]] {
			t.Errorf("alert %q has severity %q", rule.Alert, rule.Labels["severity"])
		}
		for _, name := range []string{"summary", "description", "runbook", "runbook_url"} {
			if rule.Annotations[name] == "" {
				t.Errorf("%s has no %s", rule.Alert, name)
			}
		}
	}
}

func TestRunbooks(t *testing.T) {
	t.Parallel()
	firstStep := regexp.MustCompile("^Run `kubectl csi-provisioner (status|explain|check)\\b")
	deletesVolume := regexp.MustCompile(`(?i)delete (it|(a|the|that|such a) volume)\b[^.]*`)
	for _, rule := range deploy.Rules(t) {
		runbook := rule.Annotations["runbook"]
		if !firstStep.MatchString(runbook) {
			t.Errorf("the runbook of %s does not begin with status, explain or check", rule.Alert)
		}
		for _, advice := range deletesVolume.FindAllString(runbook, -1) {
			if !strings.Contains(advice, "unless a PersistentVolume has it") {
				t.Errorf("the runbook of %s may cost data: %q", rule.Alert, advice)
			}
		}

		isReport := strings.Contains(rule.Annotations["description"], "was reported")
		if isReport && !strings.Contains(runbook, "docs/crash-safety.md#what-to-do-about-a-report") {
			t.Errorf("the runbook of %s does not link to the checks before a volume is deleted", rule.Alert)
		}
	}
}

func TestDashboardPanels(t *testing.T) {
	t.Parallel()
	dashboard := deploy.ReadDashboard(t)
	taken := map[string]string{}
	for _, panel := range dashboard.Panels {
		for x := range panel.GridPos.W {
			for y := range panel.GridPos.H {
				cell := fmt.Sprint(panel.GridPos.X+x, ",", panel.GridPos.Y+y)
				if other := taken[cell]; other != "" {
					t.Fatalf("panels %q and %q overlap", other, panel.Title)
				}
				taken[cell] = panel.Title
			}
		}
		if panel.Type != "row" && (panel.Description == "" || len(panel.Targets) == 0) {
			t.Errorf("panel %q has no description or no query", panel.Title)
		}
		for _, target := range panel.Targets {
			if !strings.Contains(target.Expr, `namespace=~"$namespace", job=~"$job"`) {
				t.Errorf("panel %q does not use the variables namespace and job: %s", panel.Title, target.Expr)
			}
		}
	}
}

var grouping = regexp.MustCompile(`\bby \(([^)]*)\)`)

// Each series of a panel has its own legend, and no tile shows the last value of a pod that is gone.
func TestDashboardTellsSeriesApart(t *testing.T) {
	t.Parallel()
	for _, panel := range deploy.ReadDashboard(t).Panels {
		for _, target := range panel.Targets {
			if panel.Type != "timeseries" && !target.Instant {
				t.Errorf("panel %q has no instant query", panel.Title)
			}
			if target.Format == "table" { // Each label has a column.
				continue
			}
			by := []string{"instance"}
			if match := grouping.FindStringSubmatch(target.Expr); match != nil {
				by = strings.Split(match[1], ", ")
			} else if strings.HasPrefix(target.Expr, "sum(") {
				continue
			}
			for _, label := range by {
				if label != "le" && !strings.Contains(target.Legend, "{{"+label+"}}") {
					t.Errorf("the legend %q of panel %q lacks the label %s", target.Legend, panel.Title, label)
				}
			}
		}
	}
}

// Prometheus returns the result of an instant query in no particular order, so each tile sorts its
// rows by the label that names them.
func TestDashboardTilesSortTheirRows(t *testing.T) {
	t.Parallel()
	for _, panel := range deploy.ReadDashboard(t).Panels {
		if panel.Type != "stat" {
			continue
		}
		var got []string
		for _, transformation := range panel.Transformations {
			for _, by := range transformation.Options.Sort {
				got = append(got, transformation.ID+" "+by.Field)
			}
		}

		target := panel.Targets[0]
		want := []string{"sortBy " + grouping.FindStringSubmatch(target.Expr)[1]}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("transformations of tile %q (-want +got):\n%s", panel.Title, diff)
		}
		if target.Format != "table" {
			t.Errorf("tile %q has the format %q, but only a table can be sorted", panel.Title, target.Format)
		}
	}
}

// With hostNetwork, a pod has the same instance as the pod that it has replaced.
func TestJoinsTellPodsApart(t *testing.T) {
	t.Parallel()
	onInstance := regexp.MustCompile(`\bon \([^)]*\binstance\b[^)]*\)`)
	for where, query := range deploy.Queries(t) {
		for _, join := range onInstance.FindAllString(query, -1) {
			if !strings.Contains(join, "pod") {
				t.Errorf("%s joins %s, without pod", where, join)
			}
		}
	}
}

// Grafana finds the values of a variable by matching its regex against each printed sample.
func TestDashboardVariablesExtractTheirLabel(t *testing.T) {
	t.Parallel()
	for _, variable := range deploy.ReadDashboard(t).Templating.List {
		if variable.Type != "query" {
			continue
		}
		sample := fmt.Sprintf(`{%s="a/b"} 1 1700000000000`, variable.Name)
		match := regexp.MustCompile(strings.Trim(variable.Regex, "/")).FindStringSubmatch(sample)
		if len(match) != 2 || match[1] != "a/b" {
			t.Errorf("variable %s finds %q in %s, want a/b", variable.Name, match, sample)
		}
	}
}

func promtool(t *testing.T, args ...string) {
	t.Helper()
	path, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("promtool is not installed: run `make tools test`")
	}
	if out, err := exec.CommandContext(t.Context(), path, args...).CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// runCases runs unit tests of promtool.
func runCases(t *testing.T, cases []byte) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "test.yaml")
	if err := os.WriteFile(file, cases, 0o600); err != nil {
		t.Fatal(err)
	}
	promtool(t, "test", "rules", file)
}

func TestDashboardQueries(t *testing.T) {
	t.Parallel()
	cases, err := os.ReadFile("testdata/dashboard.test.yaml")
	if err != nil {
		t.Fatal(err)
	}
	variables := strings.NewReplacer("$namespace", "n", "$job", "csi-provisioner", "$__rate_interval", "4m", "$__range", "3h")
	all := "- name: all queries are valid\n  interval: 1m\n  promql_expr_test:\n"
	insert := func(placeholder, query string) {
		expr := "expr: " + strconv.Quote(variables.Replace(query)) + "\n"
		cases = bytes.ReplaceAll(cases, []byte("expr: "+placeholder+"\n"), []byte(expr))
		all += "  - " + expr
	}

	dashboard := deploy.ReadDashboard(t)
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			insert("PANEL "+panel.Title, target.Expr)
		}
	}
	for _, variable := range dashboard.Templating.List {
		if query, ok := strings.CutPrefix(variable.Query, "query_result"); ok {
			insert("VARIABLE "+variable.Name, query)
			insert("VARIABLE "+variable.Name+" FOR A WEEK", strings.ReplaceAll(query, "$__range", "7d"))
		}
	}
	runCases(t, append(cases, all...))
}

// promtool checks the rules and runs their unit tests. Each alert has a test.
func TestAlertRules(t *testing.T) {
	t.Parallel()
	rules := deploy.Path(t, "monitoring", deploy.RulesFile)
	cases, err := os.ReadFile("testdata/rules.test.yaml")
	if err != nil {
		t.Fatal(err)
	}
	promtool(t, "check", "rules", rules)
	runCases(t, bytes.Replace(cases, []byte("RULES"), []byte(rules), 1))
	for _, rule := range deploy.Rules(t) {
		if !bytes.Contains(cases, []byte(rule.Alert)) {
			t.Errorf("no test has the alert %s", rule.Alert)
		}
	}
}

// The manual's alert on available replicas does not end while the outage lasts, also if the workload is gone.
func TestDocumentedAlertOnReplicas(t *testing.T) {
	t.Parallel()
	rule := regexp.MustCompile("- alert: CSIProvisionerUnavailable[^`]*").Find(deploy.ReadFile(t, "..", "docs", "install.md"))
	rules := filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(rules, append([]byte("groups:\n- name: manual\n  rules:\n  "), bytes.ReplaceAll(rule, []byte("\n"), []byte("\n  "))...), 0o600); err != nil {
		t.Fatal(err)
	}
	const fires = "[{exp_labels: {severity: critical, namespace: NAMESPACE, deployment: NAME}}]"
	cases := "rule_files: [" + strconv.Quote(rules) + "]\ntests:\n"
	for values, alerts := range map[string]string{"1x180": "[]", "1x176 0x3": "[]", "1 0x180": fires, "1": fires} {
		cases += fmt.Sprintf(`- interval: 1m
  input_series: [{series: 'kube_deployment_status_replicas_available{namespace="NAMESPACE", deployment="NAME"}', values: '%s'}]
  alert_rule_test: [{eval_time: 3h, alertname: CSIProvisionerUnavailable, exp_alerts: %s}]
`, values, alerts)
	}
	runCases(t, []byte(cases))
}

func TestPodMonitorSelectsEachWorkload(t *testing.T) {
	t.Parallel()
	monitor := deploy.Decode[struct {
		metav1.PartialObjectMetadata
		Spec struct {
			NamespaceSelector   struct{ Any bool }
			Selector            metav1.LabelSelector
			PodMetricsEndpoints [1]struct{ Port, Path string }
		}
	}](t, deploy.Objects(t, "../monitoring/podmonitor.yaml")[0])
	if !strings.Contains(monitor.Name, "csi-provisioner") || !monitor.Spec.NamespaceSelector.Any {
		t.Errorf("the alerts do not see all pods of %+v", monitor)
	}
	selector := labels.SelectorFromSet(monitor.Spec.Selector.MatchLabels)
	for _, w := range workloads(t) {
		if !selector.Matches(labels.Set(w.pod.Labels)) || w.sidecar.Ports[0].Name != monitor.Spec.PodMetricsEndpoints[0].Port {
			t.Errorf("%s is not scraped", w.file)
		}
	}
}

func TestBurstOfReportsDoesNotHideAnotherDriver(t *testing.T) {
	t.Parallel()
	const report = `  - {series: 'controller_volume_reported_timestamp_seconds{reason="kept", driver_name="%s", volume="%d"}', values: '%[2]d'}` + "\n"
	cases := fmt.Sprintf(`rule_files: [%q]
tests:
- interval: 1m
  promql_expr_test:
  - expr: count by (driver_name) (ALERTS{alertname="CSIProvisionerVolumesReported"})
    eval_time: 1m
    exp_samples: [{labels: '{driver_name="quiet"}', value: 1}, {labels: '{driver_name="busy"}', value: 20}]
  input_series:
`, deploy.Path(t, "monitoring", deploy.RulesFile))

	all := fmt.Appendf([]byte(cases), report, "quiet", 0)
	for i := range 30 {
		all = fmt.Appendf(all, report, "busy", i+1)
	}
	runCases(t, all)
}
