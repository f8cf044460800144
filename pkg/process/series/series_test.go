package series

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"
)

// dropped records deleted series.
type dropped []Labels

func (d *dropped) DeleteLabelValues(values ...string) bool {
	*d = append(*d, Labels{values[0], values[1]})
	return true
}

func (d *dropped) DeletePartialMatch(prometheus.Labels) int { return 0 }

// An object that does not exist creates no series, because Forget would never delete it.
func TestSeriesOfDeletedObjectsAreDropped(t *testing.T) {
	t.Parallel()
	gone := &dropped{}
	b := New(Config{
		ClassExists: func(string) bool { return false }, ObjectExists: func(uid types.UID) bool { return uid == "a" }, BySource: []Metric{gone},
	})
	var got []Labels
	count := func(uid types.UID, l Labels) {
		b.Count(uid, l, func(l Labels) { got = append(got, l) })
	}
	count("gone", Labels{"x", ""})
	count("gone", Labels{"x", "Kind"})
	count("a", Labels{"x", ""})
	count("gone", Labels{"x", ""})
	if diff := cmp.Diff([]Labels{{other, ""}, {other, other}, {"x", ""}, {"x", ""}}, got); diff != "" {
		t.Errorf("counted (-want +got):\n%s", diff)
	}
	b.Forget("a")
	if len(b.unknown) != 0 || len(*gone) != 1 {
		t.Errorf("%d pairs are kept and %d were dropped, want none and one", len(b.unknown), len(*gone))
	}
}

func TestQueueTimeHasSeriesOfExistingClasses(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	for _, queue := range []string{"claims", "volumes"} {
		b := New(Config{ClassExists: func(class string) bool { return class != "mistyped" }})
		waited, err := b.QueueTime(registry, queue)
		if err != nil {
			t.Fatal(err)
		}
		waited("fast", time.Second)
		waited("mistyped", 2*time.Second)
		waited("deleted", 3*time.Second)
		b.ForgetClass("deleted")
	}
	families, err := registry.Gather()
	if err != nil || len(families) != 1 {
		t.Fatalf("gathered %v, %v", families, err)
	}
	got := map[string]float64{}
	for _, m := range families[0].GetMetric() {
		got[m.GetLabel()[1].GetValue()+"/"+m.GetLabel()[0].GetValue()] = m.GetHistogram().GetSampleSum()
	}
	if diff := cmp.Diff(map[string]float64{"claims/fast": 1, "claims/": 2, "volumes/fast": 1, "volumes/": 2}, got); diff != "" {
		t.Errorf("seconds by queue and class (-want +got):\n%s", diff)
	}
}
