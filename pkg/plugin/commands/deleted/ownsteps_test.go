package deleted

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"k8s.io/client-go/kubernetes/fake"
)

func TestEachResultHasItsOwnSteps(t *testing.T) {
	t.Parallel()
	s := simulate(t, noVolumes, heldClaim("data"), heldClaim("wal"), heldClaim("web"), goneClaim("cache"),
		pod("db", "data", "wal"), pod("web", "web"))
	report, _ := s.undelete("--all")

	next := map[string]string{}
	for _, res := range report.Results {
		next[res.Claim] = res.Next
		if !strings.HasPrefix(res.Next, readOtherResults) {
			t.Errorf("the steps of %s ignore the other PVCs: %s", res.Claim, res.Next)
		}
	}
	for text, want := range map[string]string{
		next["data"]:  "-n team pv/old-data pv/old-wal --restart",
		next["web"]:   "-n team pv/old-web --restart",
		next["cache"]: "Redeploy",
		report.Next:   "-n team pv/old-data pv/old-wal pv/old-web --restart",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q lacks %q", text, want)
		}
	}
	if next["wal"] != next["data"] {
		t.Errorf("the PVCs of one pod have different steps: %q", next)
	}

	// Each command must work by itself.
	for _, claim := range []string{"web", "data"} {
		command := strings.Trim(suggestedCommand.FindString(next[claim]), "`")
		if report, output := s.undelete(strings.TrimPrefix(command, "kubectl csi-provisioner undelete")); report.err() != nil {
			t.Errorf("%s fails:\n%s", command, output)
		}
	}
}

// Scaling the application to zero would release wal too.
func TestHazardStopsTheStepsOfOtherPVCs(t *testing.T) {
	t.Parallel()
	s := simulate(t, noVolumes, heldClaim("web"), heldClaim("data"), heldClaim("wal"), pod("db", "data", "wal"), pod("web", "web"), pinned)
	report, _ := s.undelete("web data")
	if web, data := report.Results[0].Next, report.Results[1].Next; web != resolveOthersFirst || !strings.Contains(data, "data wal") {
		t.Errorf("web has the steps %q, and data has %q", web, data)
	}
}

func TestOwnStepsHaveNoCommandThatIsRefused(t *testing.T) {
	t.Parallel()
	report, _ := simulate(t, behindUnready, deleting("data-db-0")).undelete("data-db-0 data-db-1")
	if next := report.Results[1].Next; strings.Contains(next, "--restart") || !strings.Contains(report.Next, "--restart") {
		t.Errorf("data-db-1 has the steps %q, and the report has %q", next, report.Next)
	}
}

func TestOneGroupHasAllSteps(t *testing.T) {
	t.Parallel()
	report, _ := simulate(t, heldByWeb).undelete("--all")
	if got := report.Results[0].Next; report.Next != "" || got != strings.Join(report.advice, " ") {
		t.Errorf("the result has %q, and the report %q", got, report.Next)
	}
}

// accidentsOfSize returns namespaces with n deleted PVCs, by a description.
func accidentsOfSize(n int) map[string]change {
	each := func(prefix string, of func(claim string) change) change {
		changes := []change{noVolumes}
		for i := range n {
			changes = append(changes, of(fmt.Sprint(prefix, i)))
		}
		return all(changes...)
	}
	underPod := func(claim string) change { return all(heldClaim(claim), pod(claim, claim)) }
	return map[string]change{
		"pods":          each("c", underPod),
		"bare pods":     each("c", func(claim string) change { return all(underPod(claim), bare) }),
		"stopping pods": all(each("c", underPod), stopping),
		"namespace":     all(each("c", underPod), namespaceDeleted),
		"replicas":      all(each("data-db-", heldClaim), statefulSet(n)),
		"shared claim":  all(each("data-db-", heldClaim), heldClaim("shared"), statefulSet(n, "shared")),
		"released":      each("c", goneClaim),
		"doubted":       all(each("c", goneClaim), noDelay),
		"recreated":     each("c", func(claim string) change { return all(recreatedClaim(claim), pod(claim, claim)) }),
		"two volumes each": each("c", func(claim string) change {
			return all(goneClaim(claim), func(w *world) { w.addVolume("older-" + claim) }, releasedFrom(claim))
		}),
	}
}

// undeleteAll makes a dry run of the writes, and returns the JSON with the advice of a real run.
func undeleteAll(tb testing.TB, accident change) func() []byte {
	tb.Helper()
	w := newWorld(accident)
	listed := workloads{pods: w.pods, statefulSets: w.sets}
	listed.index()
	o, err := parse("--all -n team --trust-namespace --dry-run=client")
	if err != nil {
		tb.Fatal(err)
	}
	c := &connection{Interface: fake.NewClientset(w.class), clock: alwaysNoon{}}

	return func() []byte {
		w.reindex()
		w.workloadsByNamespace["team"] = listed
		u := o.newUndeleter(&w.clusterState, c)
		results := u.serveAll(tb.Context(), u.requestsForAll(o.flags), nil)
		u.dryRun = dryRunNone
		text, err := json.Marshal(u.reportOn(tb.Context(), results, adviser{request: o.flags}))
		if err != nil {
			tb.Fatal(err)
		}
		return text
	}
}

func TestJSONGrowsWithTheNumberOfPVCs(t *testing.T) {
	t.Parallel()
	many := accidentsOfSize(200)
	for name, few := range accidentsOfSize(20) {
		if small, large := len(undeleteAll(t, few)()), len(undeleteAll(t, many[name])()); large > 15*small {
			t.Errorf("%s: the JSON has %d bytes for 20 PVCs, and %d for 200", name, small, large)
		}
	}
}

// BenchmarkUndeleteAll decides and advises without an API server. Ten times the PVCs should take
// about ten times as long.
func BenchmarkUndeleteAll(b *testing.B) {
	for _, n := range []int{100, 1000} {
		for name, accident := range accidentsOfSize(n) {
			b.Run(fmt.Sprintf("accident=%s/claims=%d", name, n), func(b *testing.B) {
				run := undeleteAll(b, accident)
				var text []byte
				for b.Loop() {
					text = run()
				}
				b.ReportMetric(float64(len(text)), "JSON-bytes")
			})
		}
	}
}
