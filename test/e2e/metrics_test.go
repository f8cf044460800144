package e2e

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// foreignMetrics are metrics in rules and dashboard that csi-provisioner does not serve. up is from Prometheus, the others
// are from kube-state-metrics.
var foreignMetrics = []string{
	"up", "kube_pod_container_status_ready", "kube_pod_status_phase", "kube_persistentvolumeclaim_status_phase", "kube_persistentvolumeclaim_info",
}

// rarelyServed are metrics that are served only after events that this test does not cause.
var rarelyServed = []string{
	"leader_election_slowpath_total", "controller_panics_recovered_total", "controller_volume_reported_timestamp_seconds",
	"rest_client_request_retries_total",
}

var (
	typeLine   = regexp.MustCompile(`(?m)^# TYPE ([a-zA-Z_:][\w:]*) (\w+)$`)
	sampleLine = regexp.MustCompile(`(?m)^([a-zA-Z_:][\w:]*)[{ ]`)
)

// The metrics in alerts, dashboard and reference are served, and the reference lists each served metric.
func TestReferencedMetricsAreServed(t *testing.T) {
	t.Parallel()
	page := scrapeAfterWork(t)
	samples := map[string]bool{}
	for _, match := range sampleLine.FindAllStringSubmatch(page, -1) {
		samples[match[1]] = true
	}
	for where, query := range deploy.Queries(t) {
		names := deploy.MetricNames(query)
		if len(names) == 0 {
			t.Errorf("%s reads no metric: %s", where, query)
		}
		for _, name := range names {
			if !samples[name] && !slices.Contains(foreignMetrics, name) && !slices.Contains(rarelyServed, name) {
				t.Errorf("%s reads %s, which is not served", where, name)
			}
		}
	}
	families := map[string]bool{}
	for _, match := range typeLine.FindAllStringSubmatch(page, -1) {
		families[match[1]] = true
	}
	names, prefixes := deploy.DocumentedMetrics(t)
	for _, name := range names {
		if !families[name] && !slices.Contains(rarelyServed, name) {
			t.Errorf("the reference has %s, which is not served", name)
		}
	}
	for _, family := range slices.Sorted(maps.Keys(families)) {
		if !slices.Contains(names, family) && !slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(family, prefix) }) {
			t.Errorf("%s is served but not in the reference", family)
		}
	}
}

// scrapeAfterWork starts a leader with all features, causes successes and failures, and returns its metrics.
func scrapeAfterWork(t *testing.T) string {
	t.Helper()
	p := feature{
		driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}},
		args:   append(slices.Concat(election, publishing), "--capacity-ownerref-level=-1", "--max-creates-per-source=10"),
		env:    nodeEnvironment,
	}
	w := newEnvironment(t, p, shippedRights(t, baseRights, "rbac-topology.yaml", "rbac-leader-election.yaml", "rbac-capacity.yaml", "rbac-snapshots.yaml"))
	w.createNode(w.Namespace, p.driver.Topology)
	w.Class(t, fixture.Class("late").WaitForFirstConsumer())
	slow, release := memdriver.Block("CreateVolume")
	defer release()
	w.Driver.Add(memdriver.Fail("DeleteVolume", codes.Internal, 1), memdriver.Fail("CreateVolume", codes.Internal, 1), slow)
	w.Claim(t, fixture.Claim("data").Class(w.defaultClass()))
	await.Eventually(t, "the operation is counted", func(ctx context.Context) (bool, error) {
		_, page, err := w.sidecar.Get(ctx, "/metrics")
		return strings.Contains(page, "controller_operations_in_flight 1"), err
	})
	release()
	w.Bound(t, "data")
	w.DeleteClaim(t, "data")
	w.Claim(t, fixture.Claim("filled").Class(w.defaultClass()).From("example.com", "Recipe", "r"))
	w.Event(t, "filled", "Provisioning")
	w.DeleteClaim(t, "filled")
	w.Empty(t)
	w.awaitSample(`controller_persistentvolume_delete_total{class="` + w.defaultClass() + `"} 1`)
	w.waitForCapacityObjects(1)
	// The metrics of the HTTP handler include only earlier scrapes.
	_, page, err := w.sidecar.Get(t.Context(), "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	return page
}
