package provisioner

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	libmetrics "sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller/metrics"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/rebinder"
	"github.com/csi-sidecars/external-provisioner/pkg/process/series"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// metrics holds the provisioner's Prometheus metrics: those that
// sig-storage-lib-external-provisioner defines for claims, and our own.
type metrics struct {
	libmetrics.Metrics
	// labels limits the number of series, since users choose the label values.
	labels *series.Bounds

	saveFailed     prometheus.Counter
	extraVolumes   prometheus.Counter
	reported       *prometheus.CounterVec
	latestReports  *latestReports
	endToEnd       *prometheus.HistogramVec
	attemptsFailed *prometheus.CounterVec
	claimsIgnored  *prometheus.CounterVec
	rebinds        *prometheus.CounterVec
}

// endToEndBuckets range from one second, which is the resolution of the timestamps, to the hours
// that some drivers need to copy data.
var endToEndBuckets = []float64{1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1200, 1800, 3600, 7200, 14400}

// newMetrics creates the metrics, and registers them if cfg has a Registerer.
func newMetrics(cfg Config, states *claimstate.Table, failing *failing) (*metrics, error) {
	m := &metrics{
		Metrics: libmetrics.New("controller"),
		saveFailed: prometheus.NewCounter(prometheus.CounterOpts{
			Subsystem: "controller",
			Name:      "persistentvolume_save_failed_total",
			Help:      "Failed attempts to save the PersistentVolume of a created volume.",
		}),
		extraVolumes: prometheus.NewCounter(prometheus.CounterOpts{
			Subsystem: "controller",
			Name:      "extra_volumes_deleted_total",
			Help:      "Volumes that were deleted because another process had created one for the PVC meanwhile.",
		}),
		reported:      newReported(),
		latestReports: newLatestReports(cfg.Reader.Settings.Driver),
		endToEnd: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Subsystem: "controller",
			Name:      "persistentvolumeclaim_end_to_end_seconds",
			Buckets:   endToEndBuckets,
			Help: "Time from the creation of a PVC, or from the selection of its node, until its PersistentVolume was saved, " +
				"including all attempts and waits. The API server's timestamps have whole seconds, so the value can be up to a second too high. " +
				"The selection time comes from the managed fields; without them, the creation time is used. Observed once, " +
				"by the process that saved the PersistentVolume.",
		}, []string{"class", "source"}),
		attemptsFailed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Subsystem: "controller",
			Name:      "persistentvolumeclaim_attempts_failed_total",
			Help:      "Failed provisioning attempts, by StorageClass and reason.",
		}, []string{"class", "reason"}),
		claimsIgnored: prometheus.NewCounterVec(prometheus.CounterOpts{
			Subsystem: "controller",
			Name:      "persistentvolumeclaim_ignored_total",
			Help:      "PersistentVolumeClaim syncs that were skipped without an attempt, by StorageClass and reason.",
		}, []string{"class", "reason"}),
		rebinds: rebinder.NewResultCounter(),
	}
	m.labels = series.New(series.Config{
		ClassExists:  func(name string) bool { return cfg.Reader.Cache.Class(name) != nil },
		ObjectExists: func(uid types.UID) bool { return cfg.Informers.ClaimByUID(uid) != nil },
		BySource: []series.Metric{
			m.PersistentVolumeClaimProvisionTotal, m.PersistentVolumeClaimProvisionFailedTotal,
			m.PersistentVolumeClaimProvisionDurationSeconds,
		},
		ByClass: []series.Metric{m.endToEnd, m.attemptsFailed, m.claimsIgnored},
	})

	if cfg.Registerer == nil {
		return m, nil
	}
	for _, collector := range append(m.gauges(states, failing),
		m.PersistentVolumeClaimProvisionTotal, m.PersistentVolumeClaimProvisionFailedTotal,
		m.PersistentVolumeClaimProvisionDurationSeconds,
		m.saveFailed, m.extraVolumes, m.reported, m.latestReports.gauge, m.endToEnd,
		m.attemptsFailed, m.claimsIgnored, m.rebinds,
	) {
		if err := cfg.Registerer.Register(collector); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// gauges returns the metrics that are computed at each scrape.
func (m *metrics) gauges(states *claimstate.Table, failing *failing) []prometheus.Collector {
	unanswered := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Subsystem: "controller",
		Name:      "unanswered_creates",
		Help:      "CreateVolume operations with unknown result: a volume may exist in the storage system.",
	}, func() float64 {
		return float64(len(states.Where(func(s provisioning.State) bool {
			op, _ := provisioning.OperationOf(s)
			return op.Calls.Unanswered
		})))
	})

	claimsFailing := m.labels.Gauge("persistentvolumeclaim_provision_failing",
		"PVCs without a volume whose last attempt has failed, by StorageClass.",
		func() []string { return failing.classes(false) }) // false selects the claims without a volume.

	savesFailing := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Subsystem: "controller",
		Name:      "persistentvolume_save_failing",
		Help:      "Created volumes whose PersistentVolume could not be saved so far.",
	}, func() float64 { return float64(len(failing.classes(true))) }) // true selects the claims with an unsaved PV.

	return []prometheus.Collector{unanswered, claimsFailing, savesFailing}
}

func newReported() *prometheus.CounterVec {
	reported := prometheus.NewCounterVec(prometheus.CounterOpts{
		Subsystem: "controller",
		Name:      "volumes_reported_total",
		Help:      "Volumes that an administrator should look for in the storage system, by reason.",
	}, []string{"reason"})
	for _, reason := range []provisioning.ReportReason{
		provisioning.ReportReplaced, provisioning.ReportFailed, provisioning.ReportExpired,
		provisioning.ReportUnattended, provisioning.ReportUnrecorded,
		provisioning.ReportRetained, provisioning.ReportShared, provisioning.ReportKept, provisioning.ReportNoSecret,
	} {
		reported.WithLabelValues(string(reason)) // This exports the series with the value 0.
	}
	return reported
}

// labelsOf returns the labels of the library's metrics, which ignore annotations and dataSourceRef.
func labelsOf(claim *corev1.PersistentVolumeClaim) series.Labels {
	var labels series.Labels
	if claim.Spec.StorageClassName != nil {
		labels.Class = *claim.Spec.StorageClassName
	}
	if claim.Spec.DataSource != nil {
		labels.Source = claim.Spec.DataSource.Kind
	}
	return labels
}

func (m *metrics) provisioned(claim *corev1.PersistentVolumeClaim, took time.Duration) {
	m.labels.Count(claim.UID, labelsOf(claim), func(l series.Labels) {
		m.PersistentVolumeClaimProvisionTotal.WithLabelValues(l.Class, l.Source).Inc()
		m.PersistentVolumeClaimProvisionDurationSeconds.WithLabelValues(l.Class, l.Source).Observe(took.Seconds())
	})
}

func (m *metrics) provisionFailed(claim *corev1.PersistentVolumeClaim) {
	m.labels.Count(claim.UID, labelsOf(claim), func(l series.Labels) {
		m.PersistentVolumeClaimProvisionFailedTotal.WithLabelValues(l.Class, l.Source).Inc()
	})
}

// countReason increments a counter that has the labels class and reason.
func (m *metrics) countReason(counter *prometheus.CounterVec, claim *corev1.PersistentVolumeClaim, reason string) {
	m.labels.CountClass(volume.ClassName(claim), func(class string) { counter.WithLabelValues(class, reason).Inc() })
}

// saved observes how long the claim has waited for its PersistentVolume to be saved.
func (m *metrics) saved(plan *provisioning.Plan) {
	claim := plan.Claim
	if claim.CreationTimestamp.IsZero() {
		return // The operation was recovered from its Lease after the claim had been deleted.
	}
	// The clock of the API server may be ahead of ours.
	took := max(0, time.Since(waitingSince(claim, plan.Class)))
	m.labels.CountClass(plan.Class.Name, func(class string) {
		m.endToEnd.WithLabelValues(class, sourceLabels[plan.Source.Kind]).Observe(took.Seconds())
	})
}

var sourceLabels = map[source.Kind]string{source.None: "none", source.Snapshot: "snapshot", source.Claim: "clone"}

// waitingSince returns when the claim could first be provisioned. With WaitForFirstConsumer, that
// is when its node was selected, if that time is known. Otherwise it is when the claim was created.
func waitingSince(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) time.Time {
	if provisioning.WaitsForConsumer(class) {
		if selected := cluster.NodeSelected(claim); !selected.IsZero() {
			return selected
		}
	}
	return claim.CreationTimestamp.Time
}
