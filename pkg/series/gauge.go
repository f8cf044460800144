package series

import "github.com/prometheus/client_golang/prometheus"

// Gauge returns the gauge controller_<name>, which counts objects by StorageClass at each scrape. classes returns the class
// of each object. One that does not exist is counted as "", and that series is always there, so that a sum is never empty.
func (b *Bounds) Gauge(name, help string, classes func() []string) prometheus.Collector {
	return &classGauge{
		desc:    prometheus.NewDesc("controller_"+name, help, []string{"class"}, nil),
		exists:  b.cfg.ClassExists,
		classes: classes,
	}
}

type classGauge struct {
	desc    *prometheus.Desc
	exists  func(class string) bool
	classes func() []string
}

// Describe implements prometheus.Collector.
func (g *classGauge) Describe(to chan<- *prometheus.Desc) { to <- g.desc }

// Collect implements prometheus.Collector.
func (g *classGauge) Collect(to chan<- prometheus.Metric) {
	counts := map[string]float64{"": 0}
	for _, class := range g.classes() {
		if _, known := counts[class]; !known && !g.exists(class) {
			class = ""
		}
		counts[class]++
	}
	for class, count := range counts {
		to <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, count, class)
	}
}
