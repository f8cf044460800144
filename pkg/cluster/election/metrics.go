package election

import (
	"errors"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// These metrics have the same names and meanings as client-go's.
var (
	masterStatus = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "leader_election_master_status",
		Help: "1 if this process holds the Lease with that name, 0 if it is on standby.",
	}, []string{"name"})
	slowRenewals = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "leader_election_slowpath_total",
		Help: "Renewals of the lease with that name that needed more than one request.",
	}, []string{"name"})
)

// ExpectElection exports leader_election_master_status as 0 before there is a Leader, so that a
// process that never gets that far still shows that it isn't leading. The metric's label for the
// name of the Lease is empty until setLock is called with Config.Lock.
func ExpectElection() (setLock func(string)) {
	masterStatus.WithLabelValues("").Set(0)
	return func(lock string) {
		masterStatus.WithLabelValues(LeaseName(lock)).Set(0)
		masterStatus.DeleteLabelValues("")
	}
}

// WithMetrics returns a gatherer of the metrics of global, and those of this package.
//
// A program that embeds the sidecar may have an elector of client-go, which registers metrics with
// the same names globally, and panics if the names are taken. So ours have their own registry, and
// are merged at each scrape. A merged metric has our help text.
func WithMetrics(global prometheus.Gatherer) prometheus.Gatherer {
	registry := prometheus.NewRegistry()
	registry.MustRegister(masterStatus, slowRenewals)

	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, globalErr := global.Gather()
		ours, err := registry.Gather()
		for _, family := range ours {
			i := slices.IndexFunc(families, func(f *dto.MetricFamily) bool { return f.GetName() == family.GetName() })
			if i < 0 {
				families = append(families, family)
				continue
			}
			family.Metric = mergeSeries(family.GetMetric(), families[i].GetMetric())
			families[i] = family
		}
		return families, errors.Join(globalErr, err)
	})
}

// mergeSeries adds theirs to ours. Two series with the same labels would fail the whole scrape, so
// it keeps the one with the larger value: the process leads if either elector does. That happens in
// practice, because client-go's label is empty by default, like that of ExpectElection.
func mergeSeries(ours, theirs []*dto.Metric) []*dto.Metric {
	sameLabel := func(a, b *dto.LabelPair) bool { return a.GetName() == b.GetName() && a.GetValue() == b.GetValue() }
	value := func(m *dto.Metric) float64 { return max(m.GetGauge().GetValue(), m.GetCounter().GetValue()) }

	for _, series := range theirs {
		i := slices.IndexFunc(ours, func(m *dto.Metric) bool {
			return slices.EqualFunc(m.GetLabel(), series.GetLabel(), sameLabel)
		})
		switch {
		case i < 0:
			ours = append(ours, series)
		case value(series) > value(ours[i]):
			ours[i] = series
		}
	}
	return ours
}
