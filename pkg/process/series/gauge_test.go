package series

import (
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestGaugeHasOnlyClassesThatExist(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		classes []string
		want    map[string]float64
	}{
		{nil, map[string]float64{"": 0}},
		{[]string{"fast", "gone", "fast", "\xff"}, map[string]float64{"fast": 2, "": 2}},
	} {
		bounds := New(Config{ClassExists: func(name string) bool { return name == "fast" }})
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(bounds.Gauge("things", "Things.", func() []string { return tc.classes }))
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]float64{}
		for _, m := range families[0].GetMetric() {
			got[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
		}
		if !maps.Equal(got, tc.want) {
			t.Errorf("for %q: got %v, want %v", tc.classes, got, tc.want)
		}
	}
}
