package series

import (
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

const (
	// maxUnknown limits the time series for claims whose StorageClass doesn't exist or whose kind of
	// data source is unknown. It counts the distinct pairs of the labels class and source.
	maxUnknown = 200
	// maxValueBytes limits a label value to the length of the longest object name.
	maxValueBytes = 253
	// other replaces the label values of further pairs. No object or kind can have this name.
	other = "(other)"
)

// Labels are the values of the labels class and source.
type Labels struct {
	// Class is the name of the StorageClass.
	Class string
	// Source is the kind of the claim's data source. It is empty for metrics without that label.
	Source string
}

// Metric is a Prometheus metric vector whose series can be deleted.
type Metric interface {
	DeleteLabelValues(values ...string) bool
	DeletePartialMatch(labels prometheus.Labels) int
}

// Config configures Bounds. Its functions must allow concurrent calls.
type Config struct {
	// ClassExists reports whether a StorageClass with that name exists.
	ClassExists func(name string) bool
	// ObjectExists reports whether the object with a UID that was passed to Count still exists.
	ObjectExists func(uid types.UID) bool
	// BySource are the metrics with the labels class and source.
	BySource []Metric
	// ByClass are the other metrics with the label class.
	ByClass []Metric
}

// Bounds limits the label values of some metrics. Users may set any class name and kind of source.
// Bounds shortens these values and makes them valid UTF-8, because the metrics library panics on
// invalid UTF-8. It is safe for concurrent use.
//
// A pair of labels is unknown if it names a class that doesn't exist, or a source that is neither a
// snapshot nor a claim. Empty values count as known. An unknown pair has its own series only while
// an object uses it. At most maxUnknown pairs get such a series, and the rest are counted as
// "(other)".
type Bounds struct {
	cfg Config

	mu sync.Mutex
	// unknown has the unknown pairs that have a series, with the UIDs of the objects that use them.
	unknown map[Labels]map[types.UID]struct{}
}

// New returns the Bounds of the metrics in cfg.
func New(cfg Config) *Bounds { return &Bounds{cfg: cfg, unknown: map[Labels]map[types.UID]struct{}{}} }

// Count calls inc with the label values under which to count the object with this UID. Those are
// the values in pair, or "(other)" if the pair can't have its own series.
func (b *Bounds) Count(uid types.UID, pair Labels, inc func(Labels)) {
	pair = Labels{text.Cut(pair.Class, maxValueBytes), text.Cut(pair.Source, maxValueBytes)}
	b.mu.Lock()
	defer b.mu.Unlock()

	isKnownKind := pair.Source == "" || pair.Source == wellknown.KindSnapshot || pair.Source == wellknown.KindClaim
	isKnownPair := isKnownKind && (pair.Class == "" || b.cfg.ClassExists(pair.Class))
	if !isKnownPair && !b.reserveSeries(uid, pair) {
		pair.Class = other
		if pair.Source != "" {
			pair.Source = other
		}
	}

	// mu must still be held, or Forget could run first and inc would recreate the deleted series.
	inc(pair)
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

// QueueTime registers the metric controller_queue_wait_seconds for the workqueue with that name. It
// returns the function that records a wait, for use as loop.Config.Waited. registerer may be nil.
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

// reserveSeries reports whether the unknown pair gets its own series, and notes that the object
// uses the series. The caller must hold mu.
func (b *Bounds) reserveSeries(uid types.UID, pair Labels) bool {
	objects, hasSeries := b.unknown[pair]
	if !b.cfg.ObjectExists(uid) {
		// Don't note a deleted object, because Forget won't be called for it again.
		return hasSeries
	}
	if !hasSeries {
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
		// Remove the object, and keep the series if other objects still use it.
		if delete(objects, uid); len(objects) > 0 {
			continue
		}
		delete(b.unknown, pair)
		for _, metric := range b.cfg.BySource {
			metric.DeleteLabelValues(pair.Class, pair.Source)
		}
	}
}

// ForgetClass deletes all series of a StorageClass. Call it when the class is deleted. A later
// Count for a claim that still has the class creates a series again.
func (b *Bounds) ForgetClass(class string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, metrics := range [][]Metric{b.cfg.BySource, b.cfg.ByClass} {
		for _, metric := range metrics {
			metric.DeletePartialMatch(prometheus.Labels{"class": class})
		}
	}
}
