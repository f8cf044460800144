package series

import (
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/text"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

const (
	// maxUnknown is the highest number of label pairs without an existing StorageClass or a known kind.
	maxUnknown = 200
	// maxValueBytes is the longest label value: that of the longest name of an object.
	maxValueBytes = 253
	// other replaces label values beyond maxUnknown. It is no valid name of an object or a kind.
	other = "(other)"
)

// Labels are the values of the labels class and source. Source is "" for metrics without that label.
type Labels struct{ Class, Source string }

// Metric is a metric vector.
type Metric interface {
	DeleteLabelValues(values ...string) bool
	DeletePartialMatch(labels prometheus.Labels) int
}

// Config configures Bounds. Its functions must allow concurrent calls.
type Config struct {
	// ClassExists reports whether a StorageClass with that name exists, ObjectExists whether an object with that UID does.
	ClassExists  func(name string) bool
	ObjectExists func(uid types.UID) bool
	// BySource are metrics with the labels class and source, ByClass those with class and other labels.
	BySource, ByClass []Metric
}

// Bounds bounds the label values of some metrics. Users may set any class name and any kind of source, also in invalid UTF-8, for
// which the metrics library panics; so values are converted and cut. A pair without an existing class or a known kind has its own
// series only while an object has that pair, and at most 200 pairs have one. Others are counted as "(other)". The methods may be
// called concurrently.
type Bounds struct {
	cfg Config

	mu      sync.Mutex
	unknown map[Labels]map[types.UID]struct{} // pair → objects with that pair
}

// New returns the Bounds of the metrics in cfg.
func New(cfg Config) *Bounds { return &Bounds{cfg: cfg, unknown: map[Labels]map[types.UID]struct{}{}} }

// Count calls inc with the label values to use for an object with the values of pair.
func (b *Bounds) Count(uid types.UID, pair Labels, inc func(Labels)) {
	pair = Labels{text.Cut(pair.Class, maxValueBytes), text.Cut(pair.Source, maxValueBytes)}
	b.mu.Lock()
	defer b.mu.Unlock()
	knownKind := pair.Source == "" || pair.Source == wellknown.KindSnapshot || pair.Source == wellknown.KindClaim
	known := knownKind && (pair.Class == "" || b.cfg.ClassExists(pair.Class))
	if !known && !b.keep(uid, pair) {
		pair.Class = other
		if pair.Source != "" {
			pair.Source = other
		}
	}
	inc(pair) // under mu, so that Forget cannot run before inc, which would create the series again
}

// CountClass calls inc with the name of the class, or with "" if it does not exist.
func (b *Bounds) CountClass(class string, inc func(class string)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.cfg.ClassExists(class) {
		class = ""
	}
	inc(class)
}

// QueueTime registers the metric controller_queue_wait_seconds for the queue with that name, and returns the function
// that observes it, for loop.Config.Waited. registerer may be nil.
func (b *Bounds) QueueTime(registerer prometheus.Registerer, queue string) (func(string, time.Duration), error) {
	histogram := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Subsystem:   "controller",
		Name:        "queue_wait_seconds",
		Help:        "Time that a call to the driver waited for a worker, without backoff, by queue and StorageClass.",
		ConstLabels: prometheus.Labels{"name": queue},
		Buckets:     []float64{0.01, 0.1, 0.5, 1, 2, 5, 10, 30, 60, 300, 1800},
	}, []string{"class"})
	if registerer != nil {
		if err := registerer.Register(histogram); err != nil {
			return nil, err
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cfg.ByClass = append(slices.Clip(b.cfg.ByClass), histogram)
	return func(class string, waited time.Duration) {
		b.CountClass(class, func(class string) { histogram.WithLabelValues(class).Observe(waited.Seconds()) })
	}, nil
}

// keep reports whether the pair has its own series, and stores the object with it. An object that does not exist any more is not
// stored, because Forget is not called for it again. The caller holds mu.
func (b *Bounds) keep(uid types.UID, pair Labels) bool {
	objects, stored := b.unknown[pair]
	if !b.cfg.ObjectExists(uid) {
		return stored
	}
	if !stored {
		if len(b.unknown) >= maxUnknown {
			return false
		}
		objects = map[types.UID]struct{}{}
		b.unknown[pair] = objects
	}
	objects[uid] = struct{}{}
	return true
}

// Forget deletes the series that only this object had. Call it when the object is deleted.
func (b *Bounds) Forget(uid types.UID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for pair, objects := range b.unknown {
		if delete(objects, uid); len(objects) > 0 {
			continue
		}
		delete(b.unknown, pair)
		for _, metric := range b.cfg.BySource {
			metric.DeleteLabelValues(pair.Class, pair.Source)
		}
	}
}

// ForgetClass deletes all series of a StorageClass. Call it when the class is deleted. A later Count for a claim that still has
// the class creates a series again.
func (b *Bounds) ForgetClass(class string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, metrics := range [][]Metric{b.cfg.BySource, b.cfg.ByClass} {
		for _, metric := range metrics {
			metric.DeletePartialMatch(prometheus.Labels{"class": class})
		}
	}
}
