package election

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

func TestMetricsAreMergedWithThoseOfAnotherElector(t *testing.T) {
	t.Parallel()
	theirStatus := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "leader_election_master_status", Help: "Theirs."}, []string{"name"})
	theirRenewals := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "leader_election_slowpath_total", Help: "Theirs."}, []string{"name"})
	global := prometheus.NewRegistry()
	global.MustRegister(theirStatus, theirRenewals)

	// Other tests have series in the same metrics, so the names of this one have a prefix.
	const prefix = "merged-"
	set := func(status *prometheus.GaugeVec, renewals *prometheus.CounterVec, values map[string]float64) {
		for name, value := range values {
			status.WithLabelValues(prefix + name).Set(value)
			renewals.WithLabelValues(prefix + name).Add(value)
			t.Cleanup(func() { renewals.DeleteLabelValues(prefix + name) })
		}
	}
	set(masterStatus, slowRenewals, map[string]float64{"ours": 0, "we-lead": 1, "they-lead": 0, "both-lead": 1})
	set(theirStatus, theirRenewals, map[string]float64{"theirs": 1, "we-lead": 0, "they-lead": 1, "both-lead": 1})

	// The HTTP server uses Gatherers too, which rejects duplicates and differing help texts.
	families, err := prometheus.Gatherers{WithMetrics(global)}.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]map[string]float64{}
	for _, family := range families {
		got[family.GetName()] = map[string]float64{}
		for _, series := range family.GetMetric() {
			if name, ok := strings.CutPrefix(series.GetLabel()[0].GetValue(), prefix); ok {
				got[family.GetName()][name] = series.GetGauge().GetValue() + series.GetCounter().GetValue()
			}
		}
	}

	merged := map[string]float64{"ours": 0, "theirs": 1, "we-lead": 1, "they-lead": 1, "both-lead": 1}
	want := map[string]map[string]float64{"leader_election_master_status": merged, "leader_election_slowpath_total": merged}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("series (-want +got):\n%s", diff)
	}
}

func TestErrorOfTheGlobalMetricsIsReturned(t *testing.T) {
	t.Parallel()
	want := errors.New("a collector has failed")
	global := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return nil, want })
	if _, err := WithMetrics(global).Gather(); !errors.Is(err, want) {
		t.Errorf("got the error %v, want %v", err, want)
	}
}
