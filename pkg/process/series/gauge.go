package series

import "github.com/prometheus/client_golang/prometheus"

// Gauge returns the Prometheus gauge controller_<name>, which counts objects by StorageClass at
// each scrape. classes returns the class name of each object. Objects whose class does not exist
// are counted under "". That series is always present, so that a sum over the gauge is never empty.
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
func (g *classGauge) Describe(out chan<- *prometheus.Desc) { out <- g.desc }

// Collect implements prometheus.Collector.
func (g *classGauge) Collect(out chan<- prometheus.Metric) {
	counts := map[string]float64{"": 0}
	for _, class := range g.classes() {
		if _, isCounted := counts[class]; !isCounted && !g.exists(class) {
			class = ""
		}
		counts[class]++
	}
	for class, count := range counts {
		out <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, count, class)
	}
}
