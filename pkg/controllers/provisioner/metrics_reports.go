package provisioner

import (
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// reportsPerReason is the maximum number of volumes that latestReports names for each reason.
const reportsPerReason = 20

// reportedVolume holds the metric labels for a report, which asks an administrator to look for a
// volume that may be left in the storage system. Don't add a label that a tenant or a driver can
// write freely, such as the selected node or the volume handle.
type reportedVolume struct {
	name  string
	class string
	node  string
}

// latestReports exports the times of the latest reports, so that Prometheus still knows their volumes
// when the events and the pod's log are gone. It is safe for concurrent use.
type latestReports struct {
	gauge *prometheus.GaugeVec

	mu sync.Mutex
	// byReason lists the volumes that the gauge names, oldest first.
	byReason map[provisioning.ReportReason][]reportedVolume
}

func newLatestReports(driver string) *latestReports {
	return &latestReports{
		gauge: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Subsystem:   "controller",
			Name:        "volume_reported_timestamp_seconds",
			Help:        "When a volume that may be left in the storage system was last reported, for the latest volumes of each reason.",
			ConstLabels: prometheus.Labels{"driver_name": driver},
		}, []string{"reason", "volume", "class", "node"}),
		byReason: map[provisioning.ReportReason][]reportedVolume{},
	}
}

// add exports the current time for the volume, and drops the reason's oldest series if it has too many.
func (l *latestReports) add(reason provisioning.ReportReason, v reportedVolume) {
	// The API server hasn't validated the names that come from the record in a Lease.
	v.name = text.Cut(v.name, validation.DNS1123SubdomainMaxLength)
	v.class = text.Cut(v.class, validation.DNS1123SubdomainMaxLength)

	l.mu.Lock()
	defer l.mu.Unlock()
	others := slices.DeleteFunc(l.byReason[reason], func(other reportedVolume) bool { return other == v })
	if len(others) == reportsPerReason {
		oldest := others[0]
		l.gauge.DeleteLabelValues(string(reason), oldest.name, oldest.class, oldest.node)
		others = others[1:]
	}

	l.byReason[reason] = append(others, v)
	l.gauge.WithLabelValues(string(reason), v.name, v.class, v.node).SetToCurrentTime()
}
