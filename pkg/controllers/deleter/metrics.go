package deleter

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	libmetrics "sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller/metrics"

	"github.com/csi-sidecars/external-provisioner/pkg/process/series"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// metrics are the Prometheus metrics about deletions. Most come from sig-storage-lib-external-provisioner.
type metrics struct {
	libmetrics.Metrics
	labels *series.Bounds
}

// newMetrics registers the metrics, unless registerer is nil. classesOf and countPolled feed the gauges.
func newMetrics(
	registerer prometheus.Registerer, getClass func(string) *storagev1.StorageClass,
	classesOf func(gaugeStatus) []string, countPolled func() float64,
) (*metrics, error) {
	m := &metrics{Metrics: libmetrics.New("controller")}
	m.labels = series.New(series.Config{
		ClassExists: func(name string) bool { return getClass(name) != nil },
		// A deletion is counted after its PV is gone, and possibly its class too. The series of such a
		// class are kept, because only administrators create classes, so there are few.
		ObjectExists: func(types.UID) bool { return true },
		ByClass: []series.Metric{
			m.PersistentVolumeDeleteTotal, m.PersistentVolumeDeleteFailedTotal, m.PersistentVolumeDeleteDurationSeconds,
		},
	})

	if registerer == nil {
		return m, nil
	}
	return m, errors.Join(
		registerer.Register(m.PersistentVolumeDeleteTotal),
		registerer.Register(m.PersistentVolumeDeleteFailedTotal),
		registerer.Register(m.PersistentVolumeDeleteDurationSeconds),
		registerer.Register(m.labels.Gauge("persistentvolume_delete_failing",
			"Released PersistentVolumes whose last attempt has failed, or whose delete delay is invalid, by StorageClass.",
			func() []string { return classesOf(failing) })),
		registerer.Register(m.labels.Gauge("persistentvolume_delete_delayed",
			"Released PersistentVolumes that wait for a delete delay, by StorageClass.",
			func() []string { return classesOf(delayed) })),
		registerer.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Subsystem: "controller",
			Name:      "persistentvolume_delete_delayed_polled",
			Help:      "PersistentVolumes that wait for their delete delay and cost kube-controller-manager a request every 15 seconds.",
		}, countPolled)),
	)
}

func (c *Controller) setGaugeStatus(pv *corev1.PersistentVolume, status gaugeStatus) {
	c.states.update(pv.UID, pv.Name, func(s *state) { s.gaugeStatus = status })
}

// classesOf returns the class of each released PV that has this status and isn't removed yet.
func (c *Controller) classesOf(want gaugeStatus) (classes []string) {
	for _, name := range c.states.where(func(s state) bool {
		return s.gaugeStatus == want && s.object != finalizerRemoved
	}) {
		if pv := c.cache.PV(name); pv != nil && volume.ShouldDelete(pv) {
			classes = append(classes, pv.Spec.StorageClassName)
		}
	}
	return classes
}

func (m *metrics) deleted(pv *corev1.PersistentVolume, took time.Duration) {
	m.count(pv, func(class string) {
		m.PersistentVolumeDeleteTotal.WithLabelValues(class).Inc()
		m.PersistentVolumeDeleteDurationSeconds.WithLabelValues(class).Observe(took.Seconds())
	})
}

func (m *metrics) failed(pv *corev1.PersistentVolume) {
	m.count(pv, func(class string) { m.PersistentVolumeDeleteFailedTotal.WithLabelValues(class).Inc() })
}

func (m *metrics) count(pv *corev1.PersistentVolume, inc func(class string)) {
	const noUID = "" // The series outlive the PV.
	m.labels.Count(noUID, series.Labels{Class: pv.Spec.StorageClassName}, func(l series.Labels) { inc(l.Class) })
}
